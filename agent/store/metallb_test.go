package store

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestMetalLBAnnotations(t *testing.T) {
	t.Parallel()
	s := newStore()
	const pool = "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: lan}, spec: {addresses: [192.0.2.50-59]}}\n---\n"
	for _, tt := range []struct{ name, annotation, address, warning string }{
		{"web", "metallb.io/loadBalancerIPs: 192.0.2.55", "192.0.2.55", ""},
		{"web", "metallb.io/loadBalancerIPs: 192.0.2.55", "192.0.2.55", ""}, // unchanged
		{"web", "metallb.io/loadBalancerIPs: 192.0.2.56", "192.0.2.56", ""},
		{"old", "metallb.universe.tf/loadBalancerIPs: 192.0.2.55", "192.0.2.55", ""},
		{"dual", "metallb.io/loadBalancerIPs: '2001:db8::1, 192.0.2.57'", "192.0.2.57", "is honored only for 192.0.2.57"},
		{"taken", "metallb.io/loadBalancerIPs: 192.0.2.56", "", "is ignored"},
		{"outside", "metallb.io/loadBalancerIPs: 198.51.100.1", "", "is ignored"},
		{"invalid", "metallb.io/loadBalancerIPs: none", "", "is ignored"},
		{"shared", "metallb.universe.tf/allow-shared-ip: dns", "", "allow-shared-ip is ignored"},
		{"pool", "metallb.io/address-pool: lan", "", "address-pool is ignored"},
	} {
		text := strings.Replace(balancedWeb, "name: web", "name: "+tt.name+", annotations: {"+tt.annotation+"}", 1)
		done, err := s.Apply(t.Context(), admin, manifests(t, pool+text), ApplyOptions{})
		if err != nil {
			t.Fatalf("%s: %v", tt.annotation, err)
		}
		if got := done.Objects[1].(*corev1.Service).Spec.LoadBalancerIP; got != tt.address {
			t.Errorf("%s: loadBalancerIP = %q, want %q", tt.annotation, got, tt.address)
		}
		warnings := strings.Join(done.Results[1].Warnings, "; ")
		if strings.Contains(warnings, "metallb") != (tt.warning != "") || !strings.Contains(warnings, tt.warning) {
			t.Errorf("%s: warnings = %q, want %q", tt.annotation, warnings, tt.warning)
		}
	}
}
