package snapshots_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func widgetDefinition(group string) string {
	return fmt.Sprintf(`
---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.%[1]s},
 spec: {group: %[1]s, scope: Cluster, names: {plural: widgets, kind: Widget},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}}]}}`, group)
}

func widget(group, name string, size int) string {
	return fmt.Sprintf("\n---\n{apiVersion: %s/v1, kind: Widget, metadata: {name: %s}, size: %d}", group, name, size)
}

func TestSnapshotRestoresCustomObjects(t *testing.T) {
	t.Parallel()
	old, w := apitest.Start(t), apitest.Start(t)
	old.MustApply(widgetDefinition("a.test") + widget("a.test", "one", 1))
	key := state.Key{Kind: "widgets.a.test", Name: "one"}
	saved, _ := old.Consensus.Store().Get(key)
	old.MustApply(fmt.Sprintf(`{apiVersion: v1, kind: Secret, metadata: {name: owned,
 ownerReferences: [{apiVersion: a.test/v1, kind: Widget, name: one, uid: %q}]}, stringData: {a: b}}`, saved.UID))
	file := old.SaveSnapshot()
	restore := func(req *skeinv1.RestoreSnapshotRequest, want ...string) {
		t.Helper()
		out, err := w.RestoreSnapshot(file, req)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, a := range out.GetApplied() {
			if a.GetAction() != "unchanged" {
				got = append(got, a.GetObject().GetName()+" "+a.GetAction())
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("actions (-want +got):\n%s", diff)
		}
	}
	restore(&skeinv1.RestoreSnapshotRequest{DryRun: true}, "widgets.a.test created", "owned created", "one created")
	restore(&skeinv1.RestoreSnapshotRequest{}, "widgets.a.test created", "owned created", "one created")
	secret, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: "default", Name: "owned"})
	if got := object.OwnerUIDs(secret); !slices.Equal(got, []string{saved.UID}) {
		t.Errorf("the Secret has the owners %v, want %s", got, saved.UID)
	}
	restore(&skeinv1.RestoreSnapshotRequest{})

	w.MustApply(widget("a.test", "one", 2) + widget("a.test", "two", 1) + widgetDefinition("b.test") + widget("b.test", "three", 1))
	restore(&skeinv1.RestoreSnapshotRequest{Prune: true}, "one configured", "two deleted", "three deleted", "widgets.b.test deleted")
	if rows := w.Consensus.Store().List(key.Kind, "", ""); len(rows) != 1 || rows[0].UID != saved.UID {
		t.Errorf("got the widgets %v, want only the saved one", rows)
	}
}

func TestRestoreKeepsWinnerOfNameConflict(t *testing.T) {
	t.Parallel()
	old, w := apitest.Start(t), apitest.Start(t)
	old.MustApply(widgetDefinition("a.test") + widget("a.test", "one", 1))
	old.MustApply(strings.ReplaceAll(widgetDefinition("a.test"), "widgets", "gadgets"))
	if _, err := w.RestoreSnapshot(old.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	if set := w.Server.Store.Definitions().Current(); set.Named("widgets.a.test") == nil || set.Named("gadgets.a.test") != nil {
		t.Error("the definition that lost the name conflict is established, or the other one is not")
	}
}
