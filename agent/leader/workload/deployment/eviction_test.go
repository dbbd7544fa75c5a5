package deployment_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestEvictedPodIsReplacedBeforeStopping(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.EnforceBounds(4, 3)
		evicted := w.Pods()[0]
		evicted.Status.Conditions = append(evicted.Status.Conditions, corev1.PodCondition{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "EvictionByEvictionAPI", Message: "eviction requested",
		})
		w.Put(evicted)
		w.Settle()
		w.Settle()
		w.WantComplete("web", 3)
		for _, p := range w.Pods() {
			if p.UID == evicted.UID {
				t.Errorf("pod %s still exists", object.KeyOf(p))
			}
		}
		if got := w.Events(evicted.Name); got["Killing"] != 1 {
			t.Errorf("Pod events = %v, want one Killing", got)
		}
	})
}
