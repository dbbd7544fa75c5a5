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

func dropsScaled(s *appsv1.StatefulSet) {
	s.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{
		WhenDeleted: appsv1.RetainPersistentVolumeClaimRetentionPolicyType, WhenScaled: appsv1.DeletePersistentVolumeClaimRetentionPolicyType,
	}
}

func TestClaimsGoWithThePodsOfAScalingThatDeletesThem(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(20 * time.Second)
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(10 * time.Second)
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"), dropsScaled)
		w.Advance(10 * time.Second)
		kept := w.VolumeOf("data-db-2").Name // of a scaling that kept it
		w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate("1Gi"), dropsScaled)
		old := w.VolumeOf("data-db-1").Name
		w.Advance(20 * time.Second)
		if _, there := w.Store.Get(leadertest.ClaimKey("data-db-1")); there {
			t.Error("the claim of the Pod that went is still there")
		}
		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: old})))
		if until, released := storage.KeptUntil(v); !released || time.Until(until) < 6*24*time.Hour {
			t.Errorf("its data is kept until %s, %v; want a week", until, released)
		}
		w.PutStatefulSet("db", 3, "v1", leadertest.ClaimTemplate("1Gi"), dropsScaled)
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready")
		if now := w.VolumeOf("data-db-1").Name; now == old {
			t.Error("the new Pod has the data that was given up")
		}
		if now := w.VolumeOf("data-db-2").Name; now != kept {
			t.Errorf("the data that was kept is %s, and the Pod has %s", kept, now)
		}
	})
}

func TestAClaimStaysWithAPodThatIsWantedAgainBeforeItHasEnded(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"), dropsScaled)
		w.Advance(20 * time.Second)
		data := w.VolumeOf("data-db-1").Name
		w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate("1Gi"), dropsScaled)
		time.Sleep(50 * time.Millisecond)
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"), dropsScaled)
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready")
		if now := w.VolumeOf("data-db-1"); now.Name != data || len(leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data-db-1")))).OwnerReferences) > 0 {
			t.Errorf("it had %s, and has %s", data, now.Name)
		}
	})
}
