package core

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestRouterHealth(t *testing.T) {
	t.Parallel()
	for reason, want := range map[string][]string{
		ReasonRouterPort:      {"node n1 does not serve Ingresses: cause"},
		ReasonRouterHTTPOnly:  {"node n1 serves Ingresses only over HTTP: cause"},
		ReasonRouterHTTPSOnly: {"node n1 serves Ingresses only over HTTPS: cause"},
		ReasonRouterFirewall:  {"node n1 may be unreachable for Ingress clients: cause"},
		ReasonRouterExcluded:  nil,
	} {
		n := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{
			{Type: corev1.NodeReady, Status: corev1.ConditionTrue},
			{Type: NodeRouterReady, Status: corev1.ConditionFalse, Reason: reason, Message: "cause"},
		}}}
		n.Name = "n1"
		if got := nodeHealth(n, nil).Problems; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", reason, got, want)
		}
	}
}
