package scheduler_test

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/core"
)

func TestSchedulingGatesHoldEachPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "example.test/quota"}}
		})
		w.Settle()
		pods := w.Pods()
		for _, p := range pods {
			if reason := core.PodCondition(p, corev1.PodScheduled).Reason; p.Spec.NodeName != "" || reason != corev1.PodReasonSchedulingGated {
				t.Fatalf("a gated Pod has the node %q and the reason %q", p.Spec.NodeName, reason)
			}
		}
		released := pods[0]
		released.Spec.SchedulingGates = nil
		released.Generation++
		w.Put(released)
		w.Settle()
		for _, p := range w.Pods() {
			if scheduled := p.Spec.NodeName != ""; scheduled != (p.Name == released.Name) {
				t.Errorf("pod %s has the gates %v and the node %q", p.Name, p.Spec.SchedulingGates, p.Spec.NodeName)
			}
		}
	})
}
