package statefulset_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/core"
)

// kubectl and Helm consider a rollout complete once the two revisions in the status are equal.
func TestCurrentRevisionWaitsForReplacedPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for i, image := range []string{"v1", "v2", "v1"} {
			w.PutStatefulSet("db", 3, image)
			complete := false
			for range 200 {
				w.Sleep(50 * time.Millisecond)
				set := leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))
				complete = set.Status.ObservedGeneration == set.Generation && set.Status.CurrentRevision == set.Status.UpdateRevision
				for _, p := range w.Pods() {
					if i > 0 && complete && (p.Spec.Containers[0].Image != image || !core.PodReady(p)) {
						t.Fatalf("update %d is reported as complete with %s", i, w.StatefulPods("db"))
					}
				}
			}
			if !complete {
				t.Errorf("update %d is not reported as complete", i)
			}
		}
	})
}

func TestSmallerClaimTemplateKeepsClaims(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, size := range []string{"1Gi", "2Gi"} {
			w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate(size))
			w.Settle()
		}
		w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Settle()
		for name, want := range map[string]string{"data-db-0": "2Gi", "data-db-1": "1Gi"} {
			claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.MustGet(w, leadertest.ClaimKey(name)))
			if got := claim.Spec.Resources.Requests.Storage().String(); got != want {
				t.Errorf("%s requests %s, want %s", name, got, want)
			}
		}
	})
}
