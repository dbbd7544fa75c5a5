package core

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// TopicNodeDown is the topic of the problem of a node that is not ready.
const TopicNodeDown = "down"

// nodeHealth reports why a node runs no Pods or accepts no new ones.
func nodeHealth(node *corev1.Node, _ func() []*corev1.Pod) kind.Health {
	var out kind.Health
	for _, cond := range node.Status.Conditions {
		switch {
		case cond.Type == corev1.NodeReady && cond.Status != corev1.ConditionTrue:
			out.Add(TopicNodeDown, fmt.Sprintf("node %s is not ready: %s (%s)", node.Name, cond.Message, cond.Reason))
		case cond.Type == corev1.NodeNetworkUnavailable:
			// The last self-test result of a node that is down is stale.
			if cond.Status == corev1.ConditionTrue && NodeStatus(node) == "Ready" {
				out.Add(string(cond.Type), fmt.Sprintf("node %s fails the network self-test (see \"skein doctor net\"): %s", node.Name, cond.Message))
			}
		case cond.Type == NodeRouterReady, cond.Type == NodeFirewallApplies: // reported below, because they do not affect Pods
		case cond.Type == NodeDiskSlow && cond.Status == corev1.ConditionTrue:
			out.Add(string(cond.Type), fmt.Sprintf("node %s accepts no new Pods as long as enough other nodes are healthy (%s): %s", node.Name, cond.Type, cond.Message))
		case cond.Type != corev1.NodeReady && cond.Status == corev1.ConditionTrue:
			out.Add(string(cond.Type), fmt.Sprintf("node %s accepts no new Pods (%s): %s", node.Name, cond.Type, cond.Message))
		}
	}
	if why := ShutdownDrainReason(node); len(out.Problems) == 0 && why != "" {
		out.Add("shutdown", fmt.Sprintf("node %s accepts no new Pods: %s", node.Name, why))
	}
	if len(out.Problems) == 0 && node.Spec.Unschedulable {
		out.Add("cordoned", fmt.Sprintf(`node %s is cordoned and accepts no new Pods; run "skein node uncordon %s" to allow them`, node.Name, node.Name))
	}
	if problem := outOfServiceProblem(node); problem != "" {
		out.Add("out-of-service", problem)
	}
	if why := RouterProblem(node); why != "" {
		out.Add("router", fmt.Sprintf("node %s %s: %s", node.Name, routerEffect(node), why))
	}
	if c := NodeCondition(node, NodeFirewallApplies); c.Status == corev1.ConditionFalse {
		out.Add("firewall", fmt.Sprintf("the firewall of node %s needs attention: %s", node.Name, c.Message))
	}
	for _, problem := range prerequisiteProblems(node) {
		out.Add("prerequisite", problem)
	}
	return out
}

// NodePortsDegraded is true while a node does not serve all published ports as it should. Its message has a line
// for each cause.
const NodePortsDegraded corev1.NodeConditionType = "PortsDegraded"

// ReasonNoIPv6 is the reason of NodePortsDegraded if the only cause is that the host has no IPv6.
const ReasonNoIPv6 = "NoIPv6"
