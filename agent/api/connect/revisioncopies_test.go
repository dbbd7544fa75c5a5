package connect_test

import (
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestRevisionCopiesAreProtected(t *testing.T) {
	w := apitest.New(t)
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "rev"}}
	w.Put(rev)
	immutable := true
	w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Name: "app-1", Namespace: "default", UID: "copy", OwnerReferences: []metav1.OwnerReference{object.ControllerRef(rev)},
		Labels: map[string]string{object.LabelCopy: "true"},
	}, Immutable: &immutable, Data: map[string]string{"mode": "fast"}})
	ref := &skeinv1.ObjectRef{Kind: "configmap", Name: "app-1"}
	remove := func() error {
		_, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}})
		return err
	}
	apitest.WantError(t, remove(), connect.CodeFailedPrecondition, backend.ExitFailed)
	_, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(`{"metadata":{"labels":{"skein.dev/copy":null}}}`)})
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if _, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(object.KeyOf(rev), object.AnyVersion)}}); err != nil {
		t.Fatal(err)
	}
	if err := remove(); err != nil {
		t.Errorf("deleting the copy after its revision: %v", err)
	}
}

func TestGetWithoutCopies(t *testing.T) {
	w := apitest.New(t)
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "rev"}}
	immutable := true
	w.Put(rev)
	w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "app", Namespace: "default", UID: "own"}})
	w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Name: "app-1", Namespace: "default", UID: "copy", OwnerReferences: []metav1.OwnerReference{object.ControllerRef(rev)},
		Labels: map[string]string{object.LabelCopy: "true"},
	}, Immutable: &immutable})
	for _, tt := range []struct {
		req          *skeinv1.GetRequest
		rows, copies int
	}{
		{&skeinv1.GetRequest{Kind: "cm"}, 2, 0},
		{&skeinv1.GetRequest{Kind: "cm", WithoutCopies: true}, 1, 1},
		{&skeinv1.GetRequest{Kind: "cm", WithoutCopies: true, Name: "app-1"}, 1, 0},
	} {
		got, err := w.Root.Get(t.Context(), tt.req)
		if err != nil {
			t.Fatal(err)
		}
		if rows := len(got.GetTable().GetRows()); rows != tt.rows || int(got.GetCopies()) != tt.copies {
			t.Errorf("%v: %d rows and %d copies, want %d and %d", tt.req, rows, got.GetCopies(), tt.rows, tt.copies)
		}
	}
}
