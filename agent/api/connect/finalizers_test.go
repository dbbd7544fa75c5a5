package connect_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestStuckFinalizerIsReported(t *testing.T) {
	w := apitest.New(t)
	held := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Name: "held", Namespace: "default", UID: "held", Finalizers: []string{"example.com/cleanup"},
		DeletionTimestamp: &metav1.Time{Time: time.Now().Add(-time.Hour)}, DeletionGracePeriodSeconds: new(int64),
	}}
	w.Put(held)
	ref := &skeinv1.ObjectRef{Kind: "configmap", Name: "held"}
	explanation, err := w.Explain("configmap", "held")
	if err != nil {
		t.Fatal(err)
	}
	description, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: ref})
	if err != nil {
		t.Fatal(err)
	}
	const patch = `{"metadata":{"finalizers":null}}`
	for name, text := range map[string]string{"explain": explanation, "describe": description.GetText()} {
		if !strings.Contains(text, "example.com/cleanup") || !strings.Contains(text, "skein patch configmap/held -n default -p '"+patch) {
			t.Errorf("%s does not name the finalizer and the command:\n%s", name, text)
		}
	}
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(patch)}); err != nil {
		t.Fatal(err)
	}
	if _, ok := w.Consensus.Store().Get(object.KeyOf(held)); ok {
		t.Error("the suggested patch did not release the object")
	}
}

func TestRestoreKeepsOwners(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "owner", Namespace: "default", UID: "old"}})
	w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Name: "owned", Namespace: "default", UID: "owned", Finalizers: []string{"example.com/cleanup"},
		OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "v1", Kind: "ServiceAccount", Name: "owner", UID: "old", Controller: new(true)},
			{APIVersion: "example.com/v1", Kind: "Database", Name: "db", UID: "foreign"},
			{APIVersion: "v1", Kind: "Pod", Name: "missing", UID: "missing"},
		},
	}})
	other := apitest.Start(t)
	if _, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	owner, hasOwner := other.Consensus.Store().Get(state.Key{Kind: object.KindServiceAccount, Namespace: "default", Name: "owner"})
	owned, hasOwned := other.Consensus.Store().Get(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "owned"})
	if !hasOwner || !hasOwned {
		t.Fatalf("restored owner = %v, dependent = %v; want both", hasOwner, hasOwned)
	}
	if got, want := strings.Join(object.OwnerUIDs(owned), " "), owner.UID+" foreign"; got != want || !object.HasFinalizers(owned) {
		t.Errorf("got %s, want the owners %s and the finalizer", owned.Body, want)
	}
}
