package leader_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/scheduling"
)

func TestSimulate(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		for _, name := range []string{"n1", "n2", "n3"} {
			w.EditNode(name, func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelHostname: name} })
		}
		w.Settle()
		labels := map[string]string{"app": "db"}
		replica := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "new", Labels: labels}, Spec: corev1.PodSpec{
			PriorityClassName: "not-restored-yet",
			Affinity: &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
				TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: labels},
			}}}},
		}}
		on := func(node string) *corev1.Pod {
			return &corev1.Pod{Spec: corev1.PodSpec{NodeSelector: map[string]string{corev1.LabelHostname: node}}}
		}
		got, err := w.Leader().Simulate([][]*corev1.Pod{{replica}, {replica}, {replica}, {{}, on("n3")}, {on("gone")}}, make([]scheduling.Claim, 5))
		if err != nil {
			t.Fatal(err)
		}
		if nodes := map[string]bool{got[0].Node: true, got[1].Node: true, got[2].Node: true}; len(nodes) != 3 || nodes[""] {
			t.Errorf("replicas with anti-affinity are on nodes %v, want three different nodes", nodes)
		}
		if got[3].Node != "n3" {
			t.Errorf("a volume shared with a Pod that needs n3 is on %q, want n3", got[3].Node)
		}
		if got[4].Refused == nil {
			t.Errorf("a Pod that needs a missing node is on %q, want a refusal", got[4].Node)
		}
	})
}
