package statefulset_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

func TestVersionThatNeverRanIsRolledBack(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "db:v1")
		w.Advance(5 * time.Second)
		w.PutStatefulSet("db", 3, "db:missing")
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready, db-2 db:v1 ready")
		set := leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))
		if why := apps.RolledBack(set); !strings.Contains(why, "revision 2 was rolled back to revision 1") || !strings.Contains(why, "image or tag not found") {
			t.Errorf("message = %q, want it to report the rollback and the missing image", why)
		}
		if apps.StatefulSetComplete(set) {
			t.Error("rolled back StatefulSet is reported as complete")
		}
		w.PutStatefulSet("db", 2, "db:missing") // scaled
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready")
		w.PutStatefulSet("db", 3, "db:missing")
		w.Advance(time.Hour)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready, db-2 db:v1 ready")
		if n := w.Events("db")[object.ReasonRolledBack]; n != 1 {
			t.Errorf("rolled back %d times, want 1", n)
		}
		w.PutStatefulSet("db", 3, "db:v2")
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v2 ready, db-1 db:v2 ready, db-2 db:v2 ready")
		if why := apps.RolledBack(leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))); why != "" {
			t.Errorf("rollback is still reported after a template change: %q", why)
		}
		w.PutStatefulSet("db", 3, "db:missing") // requested again
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v2 ready, db-1 db:v2 ready, db-2 db:v2 ready")
	})
}

// A version that has run may have changed its data in ways that the older version cannot read.
func TestVersionThatRanIsNotRolledBack(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "db:v1")
		w.Advance(5 * time.Second)
		w.PutStatefulSet("db", 3, "db:crash")
		w.Advance(time.Hour)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready, db-2 db:crash")
	})
}

func TestStatefulSetMaxUnavailable(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		two := func(s *appsv1.StatefulSet) {
			limit := intstr.FromString("50%")
			s.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
			s.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{MaxUnavailable: &limit}
		}
		w.PutStatefulSet("db", 4, "v1", two)
		w.Advance(5 * time.Second)
		w.PutStatefulSet("db", 4, "bad", two)
		w.Advance(time.Minute)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready, db-3 bad")
		w.PutStatefulSet("db", 4, "v2", two)
		minReady := 4
		for range 200 {
			time.Sleep(50 * time.Millisecond)
			minReady = min(minReady, strings.Count(w.StatefulPods("db"), "ready"))
		}
		w.WantStatefulPods("db", "db-0 v2 ready, db-1 v2 ready, db-2 v2 ready, db-3 v2 ready")
		if minReady != 2 {
			t.Errorf("minimum ready Pods = %d, want 2", minReady)
		}
	})
}

// A node may reject a Pod every time, for example because a port is in use or the disk is full.
func TestRejectedPodIsRecreatedWithBackoff(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 1, "db:failed")
		w.Advance(time.Hour)
		created := 0
		for _, txn := range w.Transactions() {
			for _, op := range txn.GetOps() {
				if op.GetKey().GetKind() == object.KindPod && op.Expect != nil && op.GetExpect() == 0 && op.GetPut() != nil {
					created++
				}
			}
		}
		if created < 10 || created > 20 {
			t.Errorf("created %d Pods in an hour, want 10 to 20", created)
		}
		if p := w.Pods(); len(p) != 1 || p[0].Status.Phase != corev1.PodFailed {
			t.Error("failed Pod was not kept for inspection")
		}
	})
}
