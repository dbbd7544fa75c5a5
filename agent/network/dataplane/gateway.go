package dataplane

import (
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// putGateway updates a GatewayAddress, or deletes it if g is nil.
func (m *model) putGateway(key state.Key, g *ingress.GatewayAddress, n *modelDiff, touched map[state.Key]bool) {
	n.gateways = true
	if old := m.gateways[key]; old != nil {
		service := gatewayService(old)
		delete(m.gateways, key)
		delete(m.gatewayPorts, service)
		if m.services[service] != nil {
			touched[service] = true
		}
	}
	if g != nil {
		service := gatewayService(g)
		m.gateways[key] = g
		m.gatewayPorts[service] = g.Status.Ports
		if m.services[service] != nil {
			touched[service] = true
		}
	}
}

func gatewayService(g *ingress.GatewayAddress) state.Key {
	return state.Key{Kind: object.KindService, Namespace: g.Spec.Namespace, Name: g.Status.Service}
}

// gatewayEndpoints returns the local router's listener for a port of a Gateway's Service, and nil
// for other Services. Only the GatewayAddress decides this, because users can edit the Service.
func (m *model) gatewayEndpoints(s *service, p *corev1.ServicePort) []netip.AddrPort {
	for _, bound := range m.gatewayPorts[state.Key{Kind: object.KindService, Namespace: s.Namespace, Name: s.Name}] {
		if bound.Port == p.Port && toProtocol(p.Protocol) == loadbalancer.TCP {
			return []netip.AddrPort{routernet.GatewayListener(bound)}
		}
	}
	return nil
}

// gatewayRules is like poolListenerRules, for the addresses of Gateways.
func (m *model) gatewayRules(r *object.ResolvedRule) []loadbalancer.Rule {
	var out []loadbalancer.Rule
	for _, key := range slices.SortedFunc(maps.Keys(m.gateways), state.Key.Compare) {
		g := m.gateways[key]
		addrs := routernet.GatewayAddrs(g, m.nodes[m.self].addr)
		for _, p := range g.Status.Ports {
			allowed := func(addr netip.Addr) bool {
				return routernet.AllowsEgress(r, netip.AddrPortFrom(addr, uint16(p.Port)))
			}
			if slices.ContainsFunc(addrs, allowed) {
				out = append(out, loadbalancer.Rule{
					Peers: []netip.Addr{routernet.LocalAddr}, Ports: []loadbalancer.PortRange{{Protocol: loadbalancer.TCP, First: p.Local, Last: p.Local}},
				})
			}
		}
	}
	return out
}
