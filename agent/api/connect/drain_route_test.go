package connect_test

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestDrainWaitsForTheProvidersRoute(t *testing.T) {
	w := apitest.New(t)
	addr := netip.MustParseAddr("203.0.113.7")
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}})
	put := func(holder, routedTo string) {
		w.Put(&object.AddressPool{
			ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "pool"},
			Spec:       networking.AddressPoolSpec{Addresses: []string{addr.String()}, Provider: &networking.AddressProvider{Type: networking.ProviderProgram}},
			Status: networking.AddressPoolStatus{
				Uses: []object.AddressUse{{Address: addr, Service: "default/web", Node: holder}}, Routes: []networking.AddressRoute{{Address: addr, Node: routedTo}},
			},
		})
	}
	for _, tt := range []struct{ holder, routedTo, want string }{
		{"n2", "n2", "203.0.113.7 is moving to another node"},
		{"n1", "n2", "still routes 203.0.113.7 to n2"},
		{"n1", "n1", ""},
		{"", "n2", ""}, // no other node can hold it
	} {
		put(tt.holder, tt.routedTo)
		last, _, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 50}, nil)
		if err != nil || (last.GetExitCode() == backend.ExitPending) != (tt.want != "") || !strings.Contains(last.GetError(), tt.want) {
			t.Errorf("held by %q and routed to %s: got %v, %v; want %q", tt.holder, tt.routedTo, last, err, tt.want)
		}
	}
}

func TestInvalidAddressProviders(t *testing.T) {
	w := apitest.New(t)
	for spec, want := range map[string]string{
		"[203.0.113.7], provider: {type: ovh, secret: a}":             "unknown provider",
		"[203.0.113.7], provider: {type: hetzner}":                    "spec.provider.secret",
		"[203.0.113.7], provider: {type: hetzner, secret: default/a}": "spec.provider.secret",
		"[203.0.113.7], provider: {type: program, program: /bin/sh}":  "spec.provider.program",
		"[203.0.113.0/24], provider: {type: program}":                 "at most 16",
	} {
		_, err := w.Apply("{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: p}, spec: {addresses: " + spec + "}}")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", spec, err, want)
		}
	}
}
