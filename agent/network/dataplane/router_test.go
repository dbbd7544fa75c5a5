package dataplane

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

func TestRouterUsesAdmittedEndpoints(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default"}}
		svc.Spec.Ports = []corev1.ServicePort{{Port: 80}}
		slice := &discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", Labels: map[string]string{object.LabelServiceName: "web"}},
			Ports:      []discoveryv1.EndpointPort{{Port: new(int32(80))}},
		}
		for _, addr := range []string{"10.64.0.1", "10.64.1.1", "198.51.100.7", "127.0.0.1", "169.254.53.53", "10.96.0.9", "240.1.0.9"} {
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{addr}})
		}
		networking.SetPodAddresses(slice, []string{"10.64.0.1", "10.64.1.1"})
		object.Default(svc)
		object.Default(slice)
		w.put(svc, slice, testNode("n2", "192.0.2.2", "10.64.1.0/24"))
		check := func(add []string, want string) {
			t.Helper()
			synctest.Wait()
			if b := w.dp.Backends(add, nil)["default/web:80"]; b == nil || fmt.Sprint(b.Endpoints) != want {
				t.Errorf("got backend %v, want endpoints %s", b, want)
			}
		}
		check([]string{"default/web:80"}, "[10.64.0.1:80 10.64.1.1:80 198.51.100.7:80]")

		policy := &object.ResolvedNetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default"}}
		policy.Spec.Ingress = &[]object.ResolvedRule{}
		policy.Spec.Egress = &[]object.ResolvedRule{}
		policy.Spec.Isolated = map[string]map[string]int32{"10.64.0.1": {}, "10.64.1.1": {}}
		w.put(policy)
		check(nil, "[]")
		policy.Spec.Ingress = &[]object.ResolvedRule{{Router: true}}
		w.put(policy)
		check(nil, "[10.64.0.1:80 10.64.1.1:80]")

		local := netip.MustParseAddr("10.64.0.1")
		if err := w.dp.Admit(t.Context(), pod("web", nil), local); err != nil {
			t.Fatal(err)
		}
		w.put(testNode("n3", "192.0.2.3", "10.64.2.0/24"))
		synctest.Wait()
		cfg := w.table.Config()
		got := fmt.Sprint(cfg.RouterSource, cfg.Policy.Ingress[local].Rules[0].Peers)
		if want := "10.64.0.255 [10.64.0.255 10.64.1.255 10.64.2.255 169.254.53.80]"; got != want {
			t.Errorf("got source and peers %s, want %s", got, want)
		}
	})
}

func TestRouterPoolAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		addr, local := netip.MustParseAddr("192.0.2.50"), netip.MustParseAddr("10.64.0.1")
		policy := &object.ResolvedNetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default"}}
		policy.Spec.Egress = &[]object.ResolvedRule{{Blocks: []string{"192.0.2.0/24"}, Ports: []object.ResolvedPort{{Protocol: "TCP", Port: 443}}}}
		w.put(policy)
		if err := w.dp.Admit(t.Context(), pod("web", nil), local); err != nil {
			t.Fatal(err)
		}
		pool := &object.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "public"}}
		for _, used := range []bool{true, false} {
			pool.Status.Uses = nil
			if used {
				pool.Status.Uses = []object.AddressUse{{Address: addr, Service: networking.UsedByRouter, Node: "n2"}}
			}
			w.put(pool)
			synctest.Wait()
			cfg := w.table.Config()
			front := cfg.Frontends[loadbalancer.Frontend{Addr: addr, Protocol: loadbalancer.TCP, Port: 443}]
			if got := slices.Contains(front.Endpoints, routernet.PoolListener(443)); got != used {
				t.Errorf("pool address in use = %v: got frontend %+v, want the router as its endpoint only while in use", used, front)
			}
			rules := cfg.Policy.Egress[local].Rules
			if got := len(rules) == 2 && rules[1].Ports[0].First == routernet.PoolListener(443).Port(); got != used {
				t.Errorf("pool address in use = %v: got egress rules %+v, want one for the router only while in use", used, rules)
			}
		}
	})
}

func TestRouterSocketIsNotAHostProgram(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		synctest.Wait()
		sockets := []network.Listening{{Protocol: 6, Port: 80, Program: "skein-router", Own: true}, {Protocol: 6, Port: 443, Program: "nginx"}}
		w.dp.cfg.PortUsers = func(...uint16) ([]network.Listening, error) { return sockets, nil }
		w.dp.cfg.Listeners = func(network.SocketFilter) ([]network.Listening, error) { return sockets, nil }
		w.dp.cfg.Listener = func(uint8, netip.AddrPort, ...netip.Addr) (string, error) { return "a program", nil }
		if got := networking.Listeners(&corev1.Node{Status: corev1.NodeStatus{Addresses: w.dp.NodeAddresses()}}); len(got) != 1 || got[0].Port != 443 {
			t.Errorf("got the listeners %v, want only nginx", got)
		}
		for _, tt := range []struct {
			port               int32
			hostNetwork, waits bool
		}{{80, false, false}, {443, false, true}, {80, true, true}, {443, true, false}} {
			p := &corev1.Pod{Spec: corev1.PodSpec{HostNetwork: tt.hostNetwork}}
			p.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{ContainerPort: tt.port, HostPort: tt.port}}}}
			if err := w.dp.CheckHostPorts(p); (err != nil) != tt.waits {
				t.Errorf("CheckHostPorts(%+v) = %v, want an error only if waits is true", tt, err)
			}
		}
	})
}
