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

func TestAVersionOfAStatefulSetThatNeverRanIsRolledBack(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "db:v1")
		w.Advance(5 * time.Second)
		w.PutStatefulSet("db", 3, "db:missing")
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready, db-2 db:v1 ready")
		set := leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))
		if why := apps.RolledBack(set); !strings.Contains(why, "revision 2 was rolled back to revision 1") || !strings.Contains(why, "no such image") {
			t.Errorf("it says %q", why)
		}
		if apps.StatefulSetComplete(set) {
			t.Error("it says that it is as its template asks for")
		}
		w.PutStatefulSet("db", 2, "db:missing") // scaled
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready")
		w.PutStatefulSet("db", 3, "db:missing")
		w.Advance(time.Hour)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready, db-2 db:v1 ready")
		if n := w.Events("db")[object.ReasonRolledBack]; n != 1 {
			t.Errorf("rolled back %d times", n)
		}
		w.PutStatefulSet("db", 3, "db:v2")
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v2 ready, db-1 db:v2 ready, db-2 db:v2 ready")
		if why := apps.RolledBack(leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))); why != "" {
			t.Errorf("with another template it still says %q", why)
		}
		w.PutStatefulSet("db", 3, "db:missing") // asked for again
		w.Advance(20 * time.Second)
		w.WantStatefulPods("db", "db-0 db:v2 ready, db-1 db:v2 ready, db-2 db:v2 ready")
	})
}

// What has run may have changed its data: the older version might not read that.
func TestAVersionOfAStatefulSetThatHasRunIsNotRolledBack(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "db:v1")
		w.Advance(5 * time.Second)
		w.PutStatefulSet("db", 3, "db:crash")
		w.Advance(time.Hour)
		w.WantStatefulPods("db", "db-0 db:v1 ready, db-1 db:v1 ready, db-2 db:crash")
	})
}

func TestTwoPodsOfAStatefulSetAreReplacedAtATime(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		two := func(s *appsv1.StatefulSet) {
			most := intstr.FromString("50%")
			s.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
			s.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{MaxUnavailable: &most}
		}
		w.PutStatefulSet("db", 4, "v1", two)
		w.Advance(5 * time.Second)
		w.PutStatefulSet("db", 4, "bad", two)
		w.Advance(time.Minute)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready, db-3 bad")
		w.PutStatefulSet("db", 4, "v2", two)
		least := 4
		for range 200 {
			time.Sleep(50 * time.Millisecond)
			least = min(least, strings.Count(w.StatefulPods("db"), "ready"))
		}
		w.WantStatefulPods("db", "db-0 v2 ready, db-1 v2 ready, db-2 v2 ready, db-3 v2 ready")
		if least != 2 {
			t.Errorf("%d Pods were ready at least, want 2", least)
		}
	})
}

// A node may refuse a Pod each time: for a port that is taken, or its disk.
func TestAPodThatItsNodeRefusesIsMadeAgainLaterEachTime(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 1, "db:failed")
		w.Advance(time.Hour)
		made := 0
		for _, txn := range w.Transactions() {
			for _, op := range txn.GetOps() {
				if op.GetKey().GetKind() == object.KindPod && op.Expect != nil && op.GetExpect() == 0 && op.GetPut() != nil {
					made++
				}
			}
		}
		if made < 10 || made > 20 {
			t.Errorf("it was made %d times in an hour", made)
		}
		if p := w.Pods(); len(p) != 1 || p[0].Status.Phase != corev1.PodFailed {
			t.Error("how it ended is not there to be read")
		}
	})
}
