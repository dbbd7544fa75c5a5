package manifest

import (
	"fmt"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
)

func policyRow(t *testing.T) *state.Row {
	t.Helper()
	return stored(t, objecttest.NetworkPolicy)
}

func TestNetworkPolicyDefaults(t *testing.T) {
	for spec, want := range map[string]string{
		"podSelector: {}": "[Ingress]",
		"podSelector: {}, ingress: [{ports: [{port: 80}]}]":     "[Ingress] in TCP",
		"podSelector: {}, egress: [{}]":                         "[Ingress Egress]",
		"podSelector: {}, policyTypes: [Egress]":                "[Egress]",
		"podSelector: {}, egress: [{ports: [{}, {port: dns}]}]": "[Ingress Egress] out TCP out TCP",
	} {
		m := parseOne(t, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}, spec: {"+spec+"}}")
		n := m.Object.(*networkingv1.NetworkPolicy)
		got := fmt.Sprint(n.Spec.PolicyTypes)
		for _, r := range n.Spec.Ingress {
			for _, p := range r.Ports {
				got += " in " + string(*p.Protocol)
			}
		}
		for _, r := range n.Spec.Egress {
			for _, p := range r.Ports {
				got += " out " + string(*p.Protocol)
			}
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", spec, got, want)
		}
	}
}

func TestNetworkPolicyErrors(t *testing.T) {
	checkErrors(t, "networkpolicy_errors.txt", objecttest.NetworkPolicy, []mutation{
		{"networking.k8s.io/v1", "extensions/v1"},
		{"app: db", "'no good': db"},
		{"operator: In,", "operator: Is,"},
		{"operator: In,", "operator: Exists,"},
		{"[Ingress, Egress]", "[Ingress]"},
		{"[Ingress, Egress]", "[Egress]"},
		{"[Ingress, Egress]", "[Ingress, Ingress, Egress]"},
		{"[Ingress, Egress]", "[Ingress, Egress, Both]"},
		{"port: 5432", "port: 54321000"},
		{"port: 5432", "prot: 5432"},
		{"port: 5432", "port: 5432\n      protocol: SCTP"},
		{"port: metrics", "port: metrics_1"},
		{"port: metrics", "port: metrics\n      endPort: 10"},
		{"port: metrics", "endPort: 10"},
		{"endPort: 9010", "endPort: 8999"},
		{"- podSelector: {}\n", "- {}\n"},
		{"- podSelector: {}\n", "- {podSelector: {}, ipBlock: {cidr: 10.0.0.0/8}}\n"},
		{"team: blue", "team: 'b l u e'"},
		{"10.0.0.0/8", "10.0.0.0"},
		{"10.0.0.0/8", "'fd00::/8'"},
		{"10.2.0.0/16", "11.2.0.0/16"},
		{"10.2.0.0/16", "10.0.0.0/8"},
		{"10.2.0.0/16", "all"},
	})
}

func TestNetworkPolicyUpdate(t *testing.T) {
	row := policyRow(t)
	if _, action, err := parseOne(t, objecttest.NetworkPolicy).Update(row); err != nil || action != Unchanged {
		t.Errorf("applying the same manifest again = %s, %v; want unchanged", action, err)
	}
	next, action, err := parseOne(t, objecttest.Edit(t, objecttest.NetworkPolicy, "port: 5432", "port: 5433")).Update(row)
	if err != nil || action != Configured || next.GetGeneration() != 2 {
		t.Errorf("Update with a changed port = %s, %v; want configured with generation 2", action, err)
	}
}
