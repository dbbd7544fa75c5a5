package core

import corev1 "k8s.io/api/core/v1"

// NodeRouterReady reports whether the HTTP router serves on a node. The condition is absent while
// the cluster has no Sites.
const NodeRouterReady corev1.NodeConditionType = "RouterReady"

// Reasons for the condition NodeRouterReady.
const (
	ReasonRouterServing  = "Serving"
	ReasonRouterStarting = "Starting"
	ReasonRouterFailed   = "RouterFailed" // the process does not run, or does not accept its configuration
	ReasonRouterPort     = "PortUnavailable"
	// ReasonRouterHTTPOnly and ReasonRouterHTTPSOnly mean that only one of the ports is unavailable.
	ReasonRouterHTTPOnly  = "HTTPOnly"
	ReasonRouterHTTPSOnly = "HTTPSOnly"
	// ReasonRouterFirewall means that the router serves, but the host's firewall blocks a port.
	ReasonRouterFirewall = "FirewallBlocked"
	// ReasonRouterExcluded means that the router is not meant to listen on the node.
	ReasonRouterExcluded = "Excluded"
)

// RouterProblem returns why the router fails to serve on a node that is ready, or "". The last
// report of a node that is down is stale.
func RouterProblem(n *corev1.Node) string {
	c := NodeCondition(n, NodeRouterReady)
	failed := c.Status == corev1.ConditionFalse && c.Reason != ReasonRouterExcluded || c.Reason == ReasonRouterFirewall
	if !failed || NodeStatus(n) != "Ready" {
		return ""
	}
	return c.Message
}

// RouterServes reports whether a node's router serves HTTPS, or plain HTTP if tls is false.
func RouterServes(n *corev1.Node, tls bool) bool {
	c := NodeCondition(n, NodeRouterReady)
	return c.Status == corev1.ConditionTrue || tls && c.Reason == ReasonRouterHTTPSOnly || !tls && c.Reason == ReasonRouterHTTPOnly
}

// routerEffect describes the effect of a RouterProblem. It follows the name of the node.
func routerEffect(n *corev1.Node) string {
	switch NodeCondition(n, NodeRouterReady).Reason {
	case ReasonRouterHTTPOnly:
		return "serves Ingresses only over HTTP"
	case ReasonRouterHTTPSOnly:
		return "serves Ingresses only over HTTPS"
	case ReasonRouterFirewall:
		return "may be unreachable for Ingress clients"
	}
	return "does not serve Ingresses"
}
