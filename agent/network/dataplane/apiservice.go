package dataplane

import (
	"net/netip"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// apiEndpoints returns the only target of the Service "kubernetes" on this node: its own agent. A
// connection to another node would hang if that node lost power, for longer than a controller can
// go without renewing its Lease. The local agent detects the failure and forwards to the new leader.
func (t *DataPlane) apiEndpoints() []netip.AddrPort {
	return []netip.AddrPort{netip.AddrPortFrom(t.cfg.Address, t.cfg.Port)}
}

// apiRules allows egress to this node's agent if r allows egress to any other agent. A policy that
// names the endpoints of the Service "kubernetes" then works on every node.
func (m *model) apiRules(r *object.ResolvedRule) []loadbalancer.Rule {
	self := m.nodes[m.self]
	if len(r.Blocks) == 0 || !self.addr.IsValid() || routernet.AllowsEgress(r, netip.AddrPortFrom(self.addr, self.port)) {
		return nil
	}
	for _, n := range m.nodes {
		if n.addr.IsValid() && routernet.AllowsEgress(r, netip.AddrPortFrom(n.addr, n.port)) {
			return []loadbalancer.Rule{{Peers: []netip.Addr{self.addr}, Ports: []loadbalancer.PortRange{{Protocol: loadbalancer.TCP, First: self.port, Last: self.port}}}}
		}
	}
	return nil
}
