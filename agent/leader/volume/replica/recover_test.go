package replica_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// startRecoveredLeader starts a leader as if the cluster had been recovered from a loss of quorum.
func (m *mirrorNodes) startRecoveredLeader() {
	m.Configure(func(cfg *leader.Config) { cfg.Generation = func() uint64 { return 1 } })
	m.StartLeader()
}

// After a recovery, a mirrored volume keeps its old members until its record is confirmed. The
// other volumes of its group must not follow it to a node that was removed.
func TestRecoveryWithMirrorOnRemovedNode(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.PutClaim("files", corev1.ReadWriteOnce)
		_, mirror := m.deploy("data", "files")

		m.StopLeader()
		m.PowerOff(mirror)
		m.Delete(state.Key{Kind: object.KindNode, Name: mirror})
		m.startRecoveredLeader()
		m.run(5 * time.Minute)

		if events := m.Events("data"); events["FailoverImpossible"] == 0 {
			t.Errorf("data has the events %v, want a warning that %s may have newer data", events, mirror)
		}
		if replicas := replicasOf(m.World, "files"); len(replicas) > 0 {
			t.Errorf("files has the replicas %v, want none until the record of data is confirmed", replicas)
		}
	})
}

func TestRecoveredVolumeKeepsReclaimPolicy(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.Put(&storagev1.StorageClass{
			ObjectMeta:        metav1.ObjectMeta{Name: storage.ClassMirrored, UID: "class"},
			Provisioner:       storage.MirroredProvisioner,
			ReclaimPolicy:     new(corev1.PersistentVolumeReclaimRetain),
			VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		})
		m.putMirroredClaim("data", nil)
		m.deploy("data")
		name := m.VolumeOf("data").Name

		m.StopLeader()
		m.Delete(state.Key{Kind: object.KindPersistentVolume, Name: name})
		m.Delete(state.Key{Kind: object.KindVolumeState, Name: name})
		m.startRecoveredLeader()
		m.run(5 * time.Minute)

		if got := m.VolumeOf("data").Spec.PersistentVolumeReclaimPolicy; got != corev1.PersistentVolumeReclaimRetain {
			t.Errorf("the recovered volume has the reclaim policy %s, want the class's policy Retain", got)
		}
	})
}
