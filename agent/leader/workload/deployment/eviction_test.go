package deployment_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestAnEvictedPodIsReplacedBeforeItGoes(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.EnforceBounds(4, 3)
		out := w.Pods()[0]
		out.Status.Conditions = append(out.Status.Conditions, corev1.PodCondition{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "EvictionByEvictionAPI", Message: "somebody wants it elsewhere",
		})
		w.Put(out)
		w.Settle()
		w.Settle()
		w.WantComplete("web", 3)
		for _, p := range w.Pods() {
			if p.UID == out.UID {
				t.Errorf("pod %s is still there", object.KeyOf(p))
			}
		}
		if got := w.Events(out.Name); got["Killing"] != 1 {
			t.Errorf("events of the Pod: %v, want one of Killing", got)
		}
	})
}
