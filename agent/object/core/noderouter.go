package core

import corev1 "k8s.io/api/core/v1"

// NodeRouterReady reports whether the HTTP router serves on a node. The condition is absent while
// the cluster has no Sites. Older builds treat any unknown condition that is True as a problem, but
// none of them can be in a cluster that has Sites.
const NodeRouterReady corev1.NodeConditionType = "RouterReady"

// Reasons for the condition NodeRouterReady.
const (
	ReasonRouterServing  = "Serving"
	ReasonRouterStarting = "Starting"
	ReasonRouterFailed   = "RouterFailed" // the process does not run, or does not accept its configuration
	ReasonRouterPort     = "PortUnavailable"
	// ReasonRouterExcluded means that the router is not meant to listen on the node.
	ReasonRouterExcluded = "Excluded"
)

// RouterProblem returns why the router fails to serve on a node that is ready, or "". The last
// report of a node that is down is stale.
func RouterProblem(n *corev1.Node) string {
	c := NodeCondition(n, NodeRouterReady)
	if c.Status != corev1.ConditionFalse || c.Reason == ReasonRouterExcluded || NodeStatus(n) != "Ready" {
		return ""
	}
	return c.Message
}
