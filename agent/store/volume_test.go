package store

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func put(t *testing.T, s *Store, obj object.Object, version uint64) {
	t.Helper()
	op, err := object.Put(obj, version)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.cfg.Log.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		t.Fatal(err)
	}
}

func TestDeleteVolume(t *testing.T) {
	s := newStore()
	claim := &corev1.PersistentVolumeClaim{}
	claim.Name = "data"
	claim.Namespace = DefaultNamespace
	claim.UID = "c"
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	put(t, s, v, 0)
	kind, _ := object.Lookup("pv")
	var storeErr *Error
	if _, err := s.deleteNamed(t.Context(), kind, "", v.Name, -1); !errors.As(err, &storeErr) || !strings.Contains(storeErr.Hint, "skein delete pvc data") {
		t.Fatalf("Delete() of a bound volume = %v, want a hint to delete the claim", err)
	}
	row, _ := s.state().Get(object.KeyOf(v))
	storage.ReleaseVolume(v, s.cfg.Now().Add(storage.KeepDeleted))
	put(t, s, v, row.Version)
	read := func() *corev1.PersistentVolume {
		t.Helper()
		row, _ := s.state().Get(object.KeyOf(v))
		got, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	for range 2 { // idempotent
		if _, err := s.deleteNamed(t.Context(), kind, "", v.Name, -1); err != nil {
			t.Fatal(err)
		}
		got := read()
		if until, _ := storage.KeptUntil(got); got.DeletionTimestamp != nil || !storage.Discarded(got) || until.Sub(s.cfg.Now()) < storage.KeepDeleted-time.Hour {
			t.Errorf("after delete: retained until %s, deletionTimestamp %v, annotations %v; want the volume discarded but retained", until, got.DeletionTimestamp, got.Annotations)
		}
	}
	if _, err := s.deleteNamed(t.Context(), kind, "", v.Name, 0); err != nil {
		t.Fatal(err)
	}
	if got := read(); got.DeletionTimestamp == nil {
		t.Errorf("force delete retained the data: %v", got.Annotations)
	}
}

func TestDeleteRetainedVolume(t *testing.T) {
	s := newStore()
	claim := &corev1.PersistentVolumeClaim{}
	claim.Name = "data"
	claim.Namespace = DefaultNamespace
	claim.UID = "c"
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	storage.ReleaseVolume(v, storage.KeepUntil(v, s.cfg.Now()))
	put(t, s, v, 0)
	kind, _ := object.Lookup("pv")
	if _, err := s.deleteNamed(t.Context(), kind, "", v.Name, -1); err != nil {
		t.Fatal(err)
	}
	row, _ := s.state().Get(object.KeyOf(v))
	got, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		t.Fatal(err)
	}
	until, _ := storage.KeptUntil(got)
	if remaining := until.Sub(s.cfg.Now()); got.DeletionTimestamp != nil || remaining < storage.KeepDeleted-time.Hour || remaining > storage.KeepDeleted+time.Hour || got.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		t.Errorf("retained until %s with policy %s, want the default retention period and policy Delete", until, got.Spec.PersistentVolumeReclaimPolicy)
	}
}

func TestVolumeAnnotationsAreReadOnly(t *testing.T) {
	s := newStore()
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: db, annotations: {skein.dev/volumes: '{"data":{"id":"forged"}}'}}, spec: {containers: [{name: db, image: db}]}}`
	if _, err := s.create(t.Context(), admin, manifests(t, pod)); err != nil {
		t.Fatal(err)
	}
	key := state.Key{Kind: object.KindPod, Namespace: DefaultNamespace, Name: "db"}
	get := func() (*corev1.Pod, uint64) {
		row, _ := s.state().Get(key)
		p, err := object.Decode[corev1.Pod](row)
		if err != nil {
			t.Fatal(err)
		}
		return p, row.Version
	}
	p, version := get()
	if core.UsesVolume(p, "forged") {
		t.Error("the manifest set the Pod's volume annotation")
	}
	if err := core.SetPodVolumes(p, map[string]core.PodVolume{"data": {ID: "real"}}); err != nil {
		t.Fatal(err)
	}
	put(t, s, p, version)
	if _, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(pod, "name: db,", "name: db, labels: {a: b},", 1)), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	if p, _ := get(); p.Labels["a"] != "b" || !core.UsesVolume(p, "real") {
		t.Errorf("after update: labels = %v, annotations = %v; want the new label and the leader's volume annotation", p.Labels, p.Annotations)
	}
}
