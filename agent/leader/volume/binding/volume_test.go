package binding_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestPodsRunOnVolumeNode(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.Deploy("db", 3, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		if why := w.UnschedulableMessage(); !strings.Contains(why, "persistentvolumeclaim default/data not found") {
			t.Errorf("without a claim: got message %q, want it to report the missing claim", why)
		}
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Settle()
		owner := w.VolumeNode("data")
		if got := w.PodsByNode(); got[owner] != 3 {
			t.Fatalf("data is on %s, Pods are on %v, want the same node", owner, got)
		}
		w.Deploy("db", 3, "db:v2", leadertest.MountClaims("data"))
		w.Settle()
		w.WantComplete("db", 3)
		if got := w.PodsByNode(); got[owner] != 3 {
			t.Errorf("after a rollout the Pods are on %v, want all on %s with the data", got, owner)
		}
	})
}

func TestPodWaitsForVolumeNode(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		owner := w.VolumeNode("data")
		if owner == w.Self {
			t.Fatalf("the data is on the leader, %s", owner)
		}
		w.PowerOff(owner)
		time.Sleep(time.Minute)
		if got := w.PodsByNode(); got[""] != 1 || !strings.Contains(w.UnschedulableMessage(), "default/data is on "+owner) {
			t.Errorf("with the node down: Pods are on %v with message %q, want one pending for the data's node", got, w.UnschedulableMessage())
		}
		if current := w.VolumeNode("data"); current != owner {
			t.Errorf("the claim got another volume, on %s", current)
		}
	})
}

func TestPodReportsMissingVolume(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		volume := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data")))).Spec.VolumeName
		w.PowerOff(w.VolumeNode("data"))
		for w.UnschedulableMessage() == "" {
			time.Sleep(time.Second)
		}
		w.Delete(state.Key{Kind: object.KindPersistentVolume, Name: volume}) // as when its node is removed
		time.Sleep(time.Minute)
		if why := w.UnschedulableMessage(); !strings.Contains(why, volume+", which does not exist") {
			t.Errorf("Pods are on %v with message %q, want them pending with the cause in the message", w.PodsByNode(), why)
		}
	})
}

func TestReadWriteOncePod(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOncePod)
		w.Deploy("db", 2, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		if got := w.PodsByNode(); got[""] != 1 || !strings.Contains(w.UnschedulableMessage(), "is ReadWriteOncePod") {
			t.Errorf("Pods are on %v with message %q, want one pending", got, w.UnschedulableMessage())
		}
	})
}

func TestClaimExpansion(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data"))))
		claim.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse("2Gi")
		w.Put(claim)
		w.Settle()
		claim = leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data"))))
		v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.Found(w.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})))
		if claim.Status.Capacity.Storage().String() != "2Gi" || v.Spec.Capacity.Storage().String() != "2Gi" {
			t.Errorf("got claim capacity %v and volume capacity %v, want 2Gi", claim.Status.Capacity, v.Spec.Capacity)
		}
	})
}

func TestClaimCannotTakeBoundVolume(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		thief := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey("data"))))
		thief.Name = "thief"
		thief.UID = "claim-thief"
		w.Put(thief)
		w.Deploy("spy", 1, "spy:v1", leadertest.MountClaims("thief"))
		w.Settle()
		if why := w.UnschedulableMessage(); !strings.Contains(why, "which belongs to default/data") {
			t.Errorf("Pods are on %v with message %q, want them pending with the cause in the message", w.PodsByNode(), why)
		}
	})
}
