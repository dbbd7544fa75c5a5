package store

import (
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func putObject(t *testing.T, s *Store, obj object.Object) state.Key {
	t.Helper()
	op, err := object.Put(obj, object.AnyVersion)
	if err == nil {
		_, err = s.cfg.Log.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		t.Fatal(err)
	}
	return object.KeyOf(obj)
}

func TestRemoveOptions(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		opt                DeleteOptions
		expect             uint64
		dry                bool
		fails, gone, stays bool
	}{
		"plain":          {gone: true},
		"preconditions":  {opt: DeleteOptions{UID: "c"}, expect: 1, gone: true},
		"other UID":      {opt: DeleteOptions{UID: "x"}, fails: true, stays: true},
		"other version":  {expect: 7, fails: true, stays: true},
		"dry run":        {dry: true, gone: true, stays: true},
		"foreground":     {opt: DeleteOptions{Propagation: metav1.DeletePropagationForeground}, stays: true},
		"unknown policy": {opt: DeleteOptions{Propagation: "Sideways"}, fails: true, stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			key := putObject(t, s, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "c", Namespace: DefaultNamespace, UID: "c"}})
			got, err := s.Change(t.Context(), admin, Options{DryRun: tt.dry}, Change{Key: key, Expect: tt.expect, Delete: &tt.opt})
			_, stays := s.state().Get(key)
			if (err != nil) != tt.fails || got.Gone != tt.gone || stays != tt.stays || err == nil && got.Object.GetName() != "c" {
				t.Errorf("got %+v, %v, row stays = %v; want %+v", got, err, stays, tt)
			}
		})
	}
}

func TestLastFinalizerRemovesRow(t *testing.T) {
	t.Parallel()
	meta := metav1.ObjectMeta{Name: "x", Namespace: DefaultNamespace, UID: "x", Finalizers: []string{"example.com/cleanup"}}
	spec := corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "main", Image: "web:v1"}}}
	stateful := meta
	stateful.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", UID: "db", Controller: new(true)}}
	for name, tt := range map[string]struct {
		obj   object.Object
		grace *int64
		gone  bool
	}{
		"ConfigMap":                     {&corev1.ConfigMap{ObjectMeta: meta}, nil, true},
		"Pod that is stopping":          {&corev1.Pod{ObjectMeta: meta, Spec: spec}, nil, false},
		"forced Pod":                    {&corev1.Pod{ObjectMeta: meta, Spec: spec}, new(int64), true},
		"forced Pod that must run once": {&corev1.Pod{ObjectMeta: stateful, Spec: spec}, new(int64), false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			object.Default(tt.obj)
			key := putObject(t, s, tt.obj)
			first, err := s.remove(t.Context(), admin, key, DeleteOptions{Grace: tt.grace})
			if err != nil || first.Gone || first.Object.GetDeletionTimestamp() == nil {
				t.Fatalf("got %+v, %v; want a marked object", first, err)
			}
			if pod, ok := first.Object.(*corev1.Pod); ok && core.PodStopped(pod) != tt.gone {
				t.Errorf("stopped = %v, want %v", !tt.gone, tt.gone)
			}
			again, err := s.remove(t.Context(), admin, key, DeleteOptions{Grace: tt.grace})
			if err != nil || object.Version(again.Object) != object.Version(first.Object) {
				t.Fatalf("got %+v, %v; want a second deletion to change nothing", again, err)
			}
			again.Object.SetFinalizers(nil)
			last, err := s.Write(t.Context(), admin, WriteRequest{Object: again.Object, Expect: object.Version(again.Object)})
			if _, stays := s.state().Get(key); err != nil || last.Gone != tt.gone || stays == tt.gone || last.Settles {
				t.Errorf("got Gone = %v, row stays = %v, %v; want Gone = %v", last.Gone, stays, err, tt.gone)
			}
		})
	}
}

func TestCreateRacesWithNamespaceDeletion(t *testing.T) {
	t.Parallel()
	s := newStore()
	ns := putObject(t, s, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop"}})
	late := Creation(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "late", Namespace: "shop", UID: "late"}})
	late.Also = func(*Result) ([]*logv1.Op, error) { // runs after the namespace was checked
		_, err := s.cfg.Log.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(ns, object.AnyVersion)}})
		return nil, err
	}
	_, err := s.Change(t.Context(), admin, Options{}, late)
	if e := (*Error)(nil); !errors.As(err, &e) || e.Reason != NoNamespace || len(s.state().List(state.AllKinds, "shop", "")) > 0 {
		t.Errorf("got %v, want the write rejected because the namespace is gone", err)
	}
}
