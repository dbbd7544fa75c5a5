package statefulset_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func deleteWhenScaled(s *appsv1.StatefulSet) {
	s.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{
		WhenDeleted: appsv1.RetainPersistentVolumeClaimRetentionPolicyType, WhenScaled: appsv1.DeletePersistentVolumeClaimRetentionPolicyType,
	}
}

func TestWhenScaledDeleteRemovesClaims(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(20 * time.Second)
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(10 * time.Second)
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"), deleteWhenScaled)
		w.Advance(10 * time.Second)
		kept := w.VolumeOf("data-db-2").Name // retained by the earlier scale-down
		w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate("1Gi"), deleteWhenScaled)
		old := w.VolumeOf("data-db-1").Name
		w.Advance(20 * time.Second)
		if _, ok := w.Store.Get(leadertest.ClaimKey("data-db-1")); ok {
			t.Error("claim of the removed Pod still exists")
		}
		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: old})))
		if until, released := storage.KeptUntil(v); !released || time.Until(until) < 6*24*time.Hour {
			t.Errorf("data is kept until %s (released: %v), want a week", until, released)
		}
		w.PutStatefulSet("db", 3, "v1", leadertest.ClaimTemplate("1Gi"), deleteWhenScaled)
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready")
		if got := w.VolumeOf("data-db-1").Name; got == old {
			t.Error("new Pod reuses the deleted volume")
		}
		if got := w.VolumeOf("data-db-2").Name; got != kept {
			t.Errorf("retained volume is %s, but the Pod has %s", kept, got)
		}
	})
}

func TestQuickScaleUpKeepsClaim(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"), deleteWhenScaled)
		w.Advance(20 * time.Second)
		data := w.VolumeOf("data-db-1").Name
		w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate("1Gi"), deleteWhenScaled)
		time.Sleep(50 * time.Millisecond)
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"), deleteWhenScaled)
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready")
		if got := w.VolumeOf("data-db-1"); got.Name != data || len(leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data-db-1")))).OwnerReferences) > 0 {
			t.Errorf("volume was %s and is now %s; want the same, with an unowned claim", data, got.Name)
		}
	})
}
