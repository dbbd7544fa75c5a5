package dataplane

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// nodeInMode returns the ready Node with number i. An empty mode simulates an older build.
func nodeInMode(i int, mode core.PodNetworkMode) *corev1.Node {
	n := testNode(fmt.Sprint("n", i), fmt.Sprint("192.0.2.", i), fmt.Sprintf("10.64.%d.0/24", i-1))
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	if mode != "" {
		n.Status.Addresses = []corev1.NodeAddress{{Type: core.AddressPodNetwork, Address: string(mode)}}
	}
	return n
}

func TestFallbackTunnelsOnlyToPeersThatFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		tunneled := func() any { return w.table.Config().Tunneled }
		w.put(nodeInMode(1, core.PodNetworkAuto), nodeInMode(2, core.PodNetworkAuto), nodeInMode(3, core.PodNetworkAuto), nodeInMode(4, ""), nodeInMode(5, core.PodNetworkDirect))
		w.expectEqual("tunneled nodes", "[]", tunneled)
		if err := w.dp.Admit(t.Context(), pod("a", nil), netip.MustParseAddr("10.64.0.1")); err != nil {
			t.Fatal(err)
		}
		w.put(nodeInMode(2, core.PodNetworkFallback))
		w.expectEqual("after a peer's fallback", "[192.0.2.2]", tunneled)
		w.expectEqual("Pods that get the new MTU", "[a]", func() any { return w.repaired })
		w.put(nodeInMode(1, core.PodNetworkFallback))
		w.expectEqual("after this node's fallback", "[192.0.2.2 192.0.2.3]", tunneled)
	})
}

func TestOnlyNodesThatCanAnswerAreProbed(t *testing.T) {
	t.Parallel()
	lost, blocked, noDNS := nodeInMode(2, core.PodNetworkAuto), nodeInMode(2, core.PodNetworkAuto), nodeInMode(2, core.PodNetworkAuto)
	lost.Status.Conditions[0] = corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: core.ReasonNodeLost}
	for n, reason := range map[*corev1.Node]string{blocked: core.ReasonForwardingBlocked, noDNS: core.ReasonDNSBlocked} {
		n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeNetworkUnavailable, Status: corev1.ConditionTrue, Reason: reason})
	}
	for n, want := range map[*corev1.Node]bool{nodeInMode(2, core.PodNetworkAuto): true, noDNS: true, nodeInMode(2, ""): false, lost: false, blocked: false} {
		if got := newNode(n).answersProbes; got != want {
			t.Errorf("answersProbes = %t, want %t, for addresses %+v and conditions %+v", got, want, n.Status.Addresses, n.Status.Conditions)
		}
	}
}
