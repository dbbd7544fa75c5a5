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

func TestAVolumeIsRemovedWithItsClaim(t *testing.T) {
	s := newStore()
	volume := func(uid string) state.Key {
		claim := &corev1.PersistentVolumeClaim{}
		claim.Name, claim.Namespace, claim.UID = "data", DefaultNamespace, types.UID(uid)
		v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: uid}.Object()
		storage.BindClaim(claim, v)
		put(t, s, v, 0)
		put(t, s, claim, 0)
		return object.KeyOf(v)
	}
	read := func(key state.Key) *corev1.PersistentVolume {
		row, there := s.state().Get(key)
		if !there {
			t.Fatalf("%s is gone", key.Name)
		}
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	first := volume("v1")
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: db}, spec: {containers: [{name: db, image: db}], volumes: [{name: d, persistentVolumeClaim: {claimName: data}}]}}`
	if _, err := s.Create(t.Context(), Writer{}, manifests(t, pod)); err != nil {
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
	var refused *Error
	if _, err := s.RemoveVolume(t.Context(), DefaultNamespace, "data", false); !errors.As(err, &refused) || !strings.Contains(refused.Message, "in use by pod/db") {
		t.Fatalf("a volume in use: %v", err)
	}
	kind, _ := object.Lookup("pod")
	if _, err := s.Delete(t.Context(), kind, DefaultNamespace, "db", 0); err != nil {
		t.Fatal(err)
	}
	got, err := s.RemoveVolume(t.Context(), DefaultNamespace, "data", false)
	if err != nil || got.Volume != first.Name || got.Until.Sub(s.cfg.Now()) < storage.KeepDeleted-time.Hour {
		t.Fatalf("removed %+v, %v", got, err)
	}
	if v := read(first); !storage.Discarded(v) || v.DeletionTimestamp != nil {
		t.Errorf("its data is %v", v.Annotations)
	}
	if _, err := s.RemoveVolume(t.Context(), DefaultNamespace, "data", false); !errors.As(err, &refused) || refused.Reason != NotFound {
		t.Errorf("a second time: %v", err)
	}

	second := volume("v2")
	if _, err := s.Create(t.Context(), Writer{}, manifests(t, pod)); err != nil { // it waits for its data, on no node
		t.Fatal(err)
	}
	if got, err = s.RemoveVolume(t.Context(), DefaultNamespace, "data", true); err != nil || got.Volume != second.Name || !got.Until.IsZero() {
		t.Fatalf("removed now: %+v, %v", got, err)
	}
	for _, key := range []state.Key{first, second} {
		if v := read(key); v.DeletionTimestamp == nil {
			t.Errorf("the data of %s stays", key.Name)
		}
	}
}
