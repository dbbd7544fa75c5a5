package main

import (
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestCleanupNamesTheProjectsThatDockerLacks(t *testing.T) {
	t.Parallel()
	txn := &logv1.Txn{}
	for namespace, spec := range map[string]dockerproject.Spec{
		"moved":      {Node: "n1", Phase: dockerproject.Moved},
		"unfinished": {Node: "n1", Phase: dockerproject.OutWriting},
		"returned":   {Node: "n1", Phase: dockerproject.Returned},
		"renaming":   {Node: "n1", Phase: dockerproject.InImporting},
		"elsewhere":  {Node: "n2", Phase: dockerproject.Moved},
	} {
		op, err := object.Put(&cluster.DockerProject{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: cluster.DockerProjectName, UID: "u"}, Spec: spec}, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	store := state.New()
	if err := store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}

	if got, want := movedProjects(store, "n1"), []string{"moved", "renaming", "unfinished"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
