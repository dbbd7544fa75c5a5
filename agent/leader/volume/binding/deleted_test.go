package binding_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A host without a clock battery, or a bad time server, may set the clock years ahead.
func TestClockJumpDoesNotExpireData(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		var ahead atomic.Int64
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		})
		w.StartLeader()
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data"))))
		key := state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Delete(leadertest.ClaimKey("data"))
		w.Settle()
		ahead.Store(int64(400 * 24 * time.Hour))
		time.Sleep(2 * time.Minute)
		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(key)))
		node := leadertest.Decode[corev1.Node](w, leadertest.Found(w.Store.Get(state.Key{Kind: object.KindNode, Name: storage.VolumeNode(v)})))
		if v.DeletionTimestamp != nil || w.AssignmentOf(node.Name).Deleted[v.Name].Year() != 9999 {
			t.Errorf("data expired after two minutes: deletion timestamp %v, node deadlines %v", v.DeletionTimestamp, w.AssignmentOf(node.Name).Deleted)
		}
	})
}

// A nodeDisk fakes the disks of all nodes. They hold at most one volume.
type nodeDisk struct{ volumeID atomic.Pointer[string] }

func (d *nodeDisk) VolumeUsage(context.Context, string, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	out := &skeinv1.VolumeUsageResponse{DiskBytes: 100, FreeBytes: 50}
	if id := d.volumeID.Load(); id != nil {
		out.Volumes = append(out.Volumes, &skeinv1.VolumeUsage{Id: *id, Deleted: true})
	}
	return out, nil
}

func TestVolumeKeptUntilNodeConfirmsDeletion(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		disk := &nodeDisk{}
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.VolumeUsage = disk })
		w.StartLeader()
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		id := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data")))).Spec.VolumeName
		key := state.Key{Kind: object.KindPersistentVolume, Name: id}
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Delete(leadertest.ClaimKey("data"))
		time.Sleep(5 * time.Minute)
		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(key))) // the volume remains although the node does not report it: the disk may be offline
		disk.volumeID.Store(&id)
		storage.ExpireVolume(v, time.Now())
		w.Put(v)
		time.Sleep(2 * time.Hour) // the volume may still be mounted, or the disk may be slow
		if _, ok := w.Store.Get(key); !ok {
			t.Error("volume was removed while its node still has the data")
		}
		disk.volumeID.Store(nil)
		time.Sleep(2 * time.Minute)
		if _, ok := w.Store.Get(key); ok {
			t.Error("volume still exists two minutes after its node deleted the data")
		}
		node := leadertest.Decode[corev1.Node](w, leadertest.Found(w.Store.Get(state.Key{Kind: object.KindNode, Name: "n1"})))
		if deleted := w.AssignmentOf(node.Name).Deleted; len(deleted) > 0 {
			t.Errorf("node assignment still lists %v", deleted)
		}
	})
}

func TestDeletedVolumeIsNotMarkedAsReplaced(t *testing.T) { testReleaseOfVolume(t, false) }

func TestReplacedVolumeKeepsItsMark(t *testing.T) { testReleaseOfVolume(t, true) }

// testReleaseOfVolume deletes a claim, which may first get another volume.
func testReleaseOfVolume(t *testing.T, replaced bool) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data"))))
		key := state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}

		if replaced {
			claim.Spec.VolumeName = "pvc-restored"
			w.Put(claim)
			w.Settle()
		}
		w.Delete(leadertest.ClaimKey("data"))
		w.Settle()

		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(key)))
		if storage.Replaced(v) != replaced {
			t.Errorf("Replaced() = %v, want %v", storage.Replaced(v), replaced)
		}
	})
}
