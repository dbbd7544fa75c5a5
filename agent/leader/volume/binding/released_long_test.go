//go:build long

package binding_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func TestDeletedClaimRetention(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		owner := w.VolumeNode("data")
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data"))))
		volume := state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}
		w.Delete(leadertest.ClaimKey("data"))
		w.Settle()
		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(volume)))
		if _, kept := storage.KeptUntil(v); !kept || v.Status.Phase != corev1.VolumeReleased {
			t.Errorf("without its claim the volume is %s with annotations %v, want it released and kept", v.Status.Phase, v.Annotations)
		}
		node := func() string {
			return fmt.Sprint(w.AssignmentOf(owner).Deleted)
		}
		if !strings.Contains(node(), v.Name) {
			t.Errorf("node assignment lists %q, want the deleted volume", node())
		}
		time.Sleep(storage.KeepDeleted + time.Hour) // its Pod keeps running
		v = leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(volume)))
		if v.DeletionTimestamp != nil {
			t.Error("data expired while a Pod uses it")
		}
		w.PutClaim("data", corev1.ReadWriteOnce) // applied again
		w.Settle()
		v = leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(volume)))
		if _, kept := storage.KeptUntil(v); kept || v.Status.Phase != corev1.VolumeBound || w.VolumeNode("data") != owner || strings.Contains(node(), v.Name) {
			t.Errorf("a claim of the same name did not get the volume back: %s, %v, %q", v.Status.Phase, v.Annotations, node())
		}
		if w.Events("data")["DataIsBack"] != 1 {
			t.Errorf("got events %v, want one DataIsBack", w.Events("data"))
		}
		w.Deploy("db", 1, "db:v2", leadertest.MountClaims("data"))
		w.Settle()
		if got := w.PodsByNode(); got[owner] != 1 {
			t.Errorf("data is on %s, Pods are on %v, want the same node", owner, got)
		}
		w.Deploy("db", 0, "db:v2", leadertest.MountClaims("data"))
		w.Settle()
		w.Delete(leadertest.ClaimKey("data"))
		time.Sleep(storage.KeepDeleted + time.Minute)
		v = leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(volume)))
		if v.DeletionTimestamp == nil {
			t.Errorf("data never expired: %v", v.Annotations)
		}
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v3", leadertest.MountClaims("data"))
		w.Settle()
		if now := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data")))); now.Spec.VolumeName == "" || now.Spec.VolumeName == v.Name {
			t.Errorf("after the data was removed the claim has volume %q, want a new volume", now.Spec.VolumeName)
		}
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) {
			cfg.VolumeUsage = &nodeDisk{} // reports the data as deleted
		})
		w.StartLeader()
		time.Sleep(5 * time.Minute)
		if _, ok := w.Store.Get(volume); ok {
			t.Error("volume was never removed")
		}
	})
}

func TestScaleUpReportsDataAgeAfterWeek(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(20 * time.Second)
		w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(7*24*time.Hour + time.Hour)
		if n := w.Events("db")["OldData"]; n != 0 {
			t.Errorf("got %d OldData events before scaling up, want 0", n)
		}
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(10 * time.Second)
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			const want = "pod db-1 reuses the data of persistentvolumeclaim data-db-1, last used 7 days ago"
			if e := leadertest.Decode[corev1.Event](w, row); e.Reason == "OldData" && e.Message == want {
				return
			}
		}
		t.Errorf("no event reports the age of the data: %v", w.Events("db"))
	})
}
