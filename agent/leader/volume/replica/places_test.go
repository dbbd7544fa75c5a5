package replica

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

func TestOwnerCovers(t *testing.T) {
	replicatedAt := time.Unix(1_800_000_000, 0)
	for name, tt := range map[string]struct {
		quarantined storage.QuarantinedData
		owner       node
		want        bool
	}{
		"no writes after the replica": {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt.Add(-time.Minute)}, node{ready: true}, true},
		"writes after the replica":    {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt.Add(time.Minute)}, node{ready: true}, false},
		"write in the same second":    {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt}, node{ready: true}, false},
		"unknown write time":          {storage.QuarantinedData{ID: "pvc-1", Generation: 1}, node{ready: true}, false},
		"replica from a later owner":  {storage.QuarantinedData{ID: "pvc-1", Written: replicatedAt.Add(-time.Minute)}, node{ready: true}, false},
		"the owner is lost":           {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt.Add(-time.Minute)}, node{}, false},
	} {
		v := &volume{pv: &corev1.PersistentVolume{}}
		storage.SetVolumeNode(v.pv, "n2")
		p := &pass{reports: &nodeReports{places: map[string]Places{"n2": {Origins: []Origin{{ID: "pvc-1", Generation: 1, At: replicatedAt}}}}}, nodes: map[string]*node{"n2": &tt.owner}}
		if got := p.ownerCovers(v, tt.quarantined); got != tt.want {
			t.Errorf("%s: ownerCovers = %t, want %t", name, got, tt.want)
		}
	}
}
