package volumes

import (
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/storage"
)

func TestReplacedVolumes(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	volume := func(name string, claim types.UID, second int, retain func(*corev1.PersistentVolume, time.Time)) *corev1.PersistentVolume {
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: metav1.Unix(now.Unix()+int64(second), 0)}}
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data", UID: claim}
		if retain != nil {
			retain(v, now.Add(storage.KeepDeleted))
		}
		return v
	}
	got := replacedVolumes([]*corev1.PersistentVolume{
		volume("first", "there", 0, storage.ReleaseVolume),
		volume("second", "there", 9, storage.ReleaseVolume), // restored twice within one second
		volume("given-up", "there", 1, storage.DiscardVolume),
		volume("has-it", "there", 9, nil),
		volume("older", "gone", 0, storage.ReleaseVolume),
		volume("deleted", "gone", 5, storage.ReleaseVolume),
		volume("recorded", "removed", 0, func(v *corev1.PersistentVolume, until time.Time) {
			storage.DiscardVolume(v, until)
			storage.SetReplaced(v, true) // "volume rm" keeps this
		}),
	})
	maps.DeleteFunc(got, func(_ string, ok bool) bool { return !ok })
	if want := map[string]bool{"first": true, "second": true, "older": true, "recorded": true}; !maps.Equal(got, want) {
		t.Errorf("got replaced volumes %v, want %v", got, want)
	}
}

func TestPrecedeAdoptions(t *testing.T) {
	var volumes []*corev1.PersistentVolume
	for i, name := range []string{"first", "restored", "adopted", "restored-again"} {
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: metav1.Unix(int64(1_800_000_000+i), 0)}}
		v.Spec.ClaimRef = &corev1.ObjectReference{UID: "claim"}
		if name == "adopted" {
			v.Annotations = map[string]string{"volume.skein.dev/adopted": "true"}
		}
		volumes = append(volumes, v)
	}
	slices.Reverse(volumes)

	if got, want := precedeAdoptions(volumes), map[string]bool{"restored": true}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
