package store

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func TestRemoveVolume(t *testing.T) {
	s := newStore()
	volume := func(uid string) state.Key {
		claim := &corev1.PersistentVolumeClaim{}
		claim.Name = "data"
		claim.Namespace = DefaultNamespace
		claim.UID = types.UID(uid)
		v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: uid}.Object()
		storage.BindClaim(claim, v)
		put(t, s, v, 0)
		put(t, s, claim, 0)
		return object.KeyOf(v)
	}
	read := func(key state.Key) *corev1.PersistentVolume {
		row, exists := s.state().Get(key)
		if !exists {
			t.Fatalf("%s not found", key.Name)
		}
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	first := volume("v1")
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: db}, spec: {containers: [{name: db, image: db}], volumes: [{name: d, persistentVolumeClaim: {claimName: data}}]}}`
	if _, err := s.create(t.Context(), admin, manifests(t, pod)); err != nil {
		t.Fatal(err)
	}
	podKey := state.Key{Kind: object.KindPod, Namespace: DefaultNamespace, Name: "db"}
	row, _ := s.state().Get(podKey)
	placed, err := object.Decode[corev1.Pod](row)
	if err != nil {
		t.Fatal(err)
	}
	placed.Spec.NodeName = "n1"
	put(t, s, placed, row.Version)
	var storeErr *Error
	if _, err := s.Volumes().RemoveVolume(t.Context(), admin, DefaultNamespace, "data", false); !errors.As(err, &storeErr) || !strings.Contains(storeErr.Message, "in use by pod/db") {
		t.Fatalf("RemoveVolume() of a claim in use = %v, want an error that names pod/db", err)
	}
	kind, _ := object.Lookup("pod")
	if _, err := s.deleteNamed(t.Context(), kind, DefaultNamespace, "db", 0); err != nil {
		t.Fatal(err)
	}
	got, err := s.Volumes().RemoveVolume(t.Context(), admin, DefaultNamespace, "data", false)
	if err != nil || got.Volume != first.Name || got.Until.Sub(s.cfg.Now()) < storage.KeepDeleted-time.Hour {
		t.Fatalf("RemoveVolume() = %+v, %v; want the first volume, retained for the default period", got, err)
	}
	if v := read(first); !storage.Discarded(v) || v.DeletionTimestamp != nil {
		t.Errorf("volume annotations = %v, want discarded but not deleted", v.Annotations)
	}
	if _, err := s.Volumes().RemoveVolume(t.Context(), admin, DefaultNamespace, "data", false); !errors.As(err, &storeErr) || storeErr.Reason != NotFound {
		t.Errorf("second remove: got %v, want NotFound", err)
	}

	second := volume("v2")
	if _, err := s.create(t.Context(), admin, manifests(t, pod)); err != nil { // unscheduled, so it does not block removal
		t.Fatal(err)
	}
	if got, err = s.Volumes().RemoveVolume(t.Context(), admin, DefaultNamespace, "data", true); err != nil || got.Volume != second.Name || !got.Until.IsZero() {
		t.Fatalf("RemoveVolume() with now = %+v, %v; want the second volume, not retained", got, err)
	}
	for _, key := range []state.Key{first, second} {
		if v := read(key); v.DeletionTimestamp == nil {
			t.Errorf("%s is not marked for deletion", key.Name)
		}
	}
}
