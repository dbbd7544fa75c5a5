package diagnose

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestVoterPresent(t *testing.T) {
	for _, tt := range []struct {
		ready       corev1.ConditionStatus
		alive, want bool
	}{{corev1.ConditionTrue, true, true}, {corev1.ConditionTrue, false, false}, {corev1.ConditionUnknown, true, false}} {
		node := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: tt.ready}}}}
		if got := countsTowardQuorum(node, tt.alive); got != tt.want {
			t.Errorf("Ready = %s, alive = %v: countsTowardQuorum() = %v, want %v", tt.ready, tt.alive, got, tt.want)
		}
	}
}
