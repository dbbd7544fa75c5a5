package replica

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

func TestWhatTheOwnerHasIsNoRemainder(t *testing.T) {
	copied := time.Unix(1_800_000_000, 0)
	for name, tt := range map[string]struct {
		aside storage.VolumeAside
		owner node
		want  bool
	}{
		"nothing was written after the copy": {storage.VolumeAside{ID: "pvc-1", Generation: 1, Written: copied.Add(-time.Minute)}, node{ready: true}, true},
		"something was":                      {storage.VolumeAside{ID: "pvc-1", Generation: 1, Written: copied.Add(time.Minute)}, node{ready: true}, false},
		"perhaps, in the same second":        {storage.VolumeAside{ID: "pvc-1", Generation: 1, Written: copied}, node{ready: true}, false},
		"nobody knows when":                  {storage.VolumeAside{ID: "pvc-1", Generation: 1}, node{ready: true}, false},
		"the copy was of a later owner":      {storage.VolumeAside{ID: "pvc-1", Written: copied.Add(-time.Minute)}, node{ready: true}, false},
		"the owner is lost":                  {storage.VolumeAside{ID: "pvc-1", Generation: 1, Written: copied.Add(-time.Minute)}, node{}, false},
	} {
		v := &volume{PersistentVolume: &corev1.PersistentVolume{}}
		storage.SetVolumeNode(v.PersistentVolume, "n2")
		p := &pass{Controller: &Controller{places: map[string]Places{"n2": {Origins: []Origin{{ID: "pvc-1", Generation: 1, At: copied}}}}}, nodes: map[string]*node{"n2": &tt.owner}}
		if got := p.goesOnWith(v, tt.aside); got != tt.want {
			t.Errorf("%s: the owner has all of it: %t, want %t", name, got, tt.want)
		}
	}
}
