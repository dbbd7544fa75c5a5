package disruption_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func setTaint(w *leadertest.World, node string, taints ...corev1.Taint) {
	w.EditNode(node, func(n *corev1.Node) { n.Spec.Taints = taints })
}

func TestNoExecuteTaintEvictsPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		tolerationSeconds := int64(60)
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Deploy("data", 3, "web:v1", leadertest.Rolling(1, 0), func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Key: "team", Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: &tolerationSeconds}}
		})
		w.Settle()
		minReady := w.TrackMinReady("web")
		setTaint(w, "n2", corev1.Taint{Key: "team", Value: "data", Effect: corev1.TaintEffectNoExecute})
		for range 5 {
			w.Settle()
		}
		if byNode := w.AppPodsByNode("web"); byNode["n2"] != 0 || minReady() < 3 {
			t.Errorf("Pods by node: %v; minimum ready Pods: %d; want none on n2 and all replicas ready throughout", byNode, minReady())
		}
		if byNode := w.AppPodsByNode("data"); byNode["n2"] != 1 {
			t.Errorf("tolerating Pods by node: %v, want 1 on n2", byNode)
		}
		time.Sleep(time.Minute)
		w.Settle()
		if byNode := w.AppPodsByNode("data"); byNode["n2"] != 0 || byNode[""] != 0 {
			t.Errorf("Pods by node after the toleration expired: %v, want all bound and none on n2", byNode)
		}
		w.WantComplete("web", 3)
		w.WantComplete("data", 3)
	})
}

func TestPodsStayWhenAllNodesAreTainted(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		for _, n := range leadertest.ThreeNodes {
			setTaint(w, n, corev1.Taint{Key: "full", Effect: corev1.TaintEffectNoExecute})
		}
		for range 5 {
			w.Settle()
		}
		if ready := w.ReadyPods("web"); ready < 3 {
			t.Errorf("%d Pods are ready, want 3 because no other node accepts them", ready)
		}
		setTaint(w, "n1")
		for range 5 {
			w.Settle()
		}
		if byNode := w.AppPodsByNode("web"); byNode["n1"] != 3 {
			t.Errorf("Pods run on %v, want all on the node without a taint", byNode)
		}
	})
}
