package inventory

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestOwnerCovers(t *testing.T) {
	replicatedAt := time.Unix(1_800_000_000, 0)
	for name, tt := range map[string]struct {
		quarantined storage.QuarantinedData
		owner       model.Node
		want        bool
	}{
		"no writes after the replica": {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt.Add(-time.Minute)}, model.Node{Ready: true}, true},
		"writes after the replica":    {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt.Add(time.Minute)}, model.Node{Ready: true}, false},
		"write in the same second":    {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt}, model.Node{Ready: true}, false},
		"unknown write time":          {storage.QuarantinedData{ID: "pvc-1", Generation: 1}, model.Node{Ready: true}, false},
		"replica from a later owner":  {storage.QuarantinedData{ID: "pvc-1", Written: replicatedAt.Add(-time.Minute)}, model.Node{Ready: true}, false},
		"the owner is lost":           {storage.QuarantinedData{ID: "pvc-1", Generation: 1, Written: replicatedAt.Add(-time.Minute)}, model.Node{}, false},
	} {
		v := &model.Volume{PV: &corev1.PersistentVolume{}}
		storage.SetVolumeNode(v.PV, "n2")
		disks := reports.Disks{Places: map[string]reports.Places{"n2": {Origins: []reports.Origin{{ID: "pvc-1", Generation: 1, At: replicatedAt}}}}}
		c := &Checker{View: &view.View{Nodes: map[string]*model.Node{"n2": &tt.owner}}}
		if got := c.ownerCovers(disks, v, tt.quarantined); got != tt.want {
			t.Errorf("%s: ownerCovers = %t, want %t", name, got, tt.want)
		}
	}
}
