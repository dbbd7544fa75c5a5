package dataplane

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

// routerSource returns the source address that Pods see for connections from this node's router, or
// the zero value if the node has no address block yet.
func (m *model) routerSource() netip.Addr {
	if blocks := m.nodes[m.self].blocks; len(blocks) > 0 {
		return routernet.SourceAddr(blocks[0])
	}
	return netip.Addr{}
}

// routerPeers returns the source addresses that policies see for the routers of all nodes.
func (m *model) routerPeers() []netip.Addr {
	out := []netip.Addr{routernet.LocalAddr} // policies see the local router's address before translation
	for _, n := range m.nodes {
		if len(n.blocks) > 0 {
			out = append(out, routernet.SourceAddr(n.blocks[0]))
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// routerAddresses returns the router's verified pool address, if it has one.
func (m *model) routerAddresses() []netip.Addr {
	var out []netip.Addr
	for _, p := range m.pools {
		for _, u := range p.Status.Uses {
			if u.Service == networking.UsedByRouter && !u.Unverified {
				out = append(out, u.Address)
			}
		}
	}
	return out
}

// routerTarget returns where this node sends connections to a port of the router's pool address. That
// is the local router, so that local clients do not depend on the node that holds the address. With a
// translated address it is the holder's own port, because this node's port may have another owner.
func (m *model) routerTarget(addr netip.Addr, port uint16) netip.AddrPort {
	for _, p := range m.pools {
		for _, u := range p.Status.Uses {
			if u.Address != addr || !p.Spec.Translated {
				continue
			}
			if node := cmp.Or(m.nodes[u.Node].addr, m.nodes[m.self].addr); node.Is4() {
				return netip.AddrPortFrom(node, port)
			}
		}
	}
	return routernet.PoolListener(port)
}

// routerFrontends returns the frontends of the router's pool address. Like a Service's frontends,
// they exist on every node.
func (m *model) routerFrontends() map[loadbalancer.Frontend]loadbalancer.Service {
	out := map[loadbalancer.Frontend]loadbalancer.Service{}
	for _, addr := range m.routerAddresses() {
		for _, port := range routernet.Ports {
			out[loadbalancer.Frontend{Addr: addr, Protocol: loadbalancer.TCP, Port: port}] = loadbalancer.Service{
				Endpoints: []netip.AddrPort{m.routerTarget(addr, port)}, PreserveSource: true, Uncounted: true,
			}
		}
	}
	return out
}

// changeRouterFrontends adds the router's frontends to change if they differ from those in the
// table, and reports whether they do. The caller holds mu.
func (t *DataPlane) changeRouterFrontends(change *loadbalancer.Change) bool {
	next := t.model.routerFrontends()
	if maps.EqualFunc(next, t.routerFrontends, func(a, b loadbalancer.Service) bool { return slices.Equal(a.Endpoints, b.Endpoints) }) {
		return false
	}
	change.Delete = slices.AppendSeq(change.Delete, maps.Keys(t.routerFrontends)) // an entry in Put overrides the deletion
	if change.Put == nil {
		change.Put = map[loadbalancer.Frontend]loadbalancer.Service{}
	}
	maps.Copy(change.Put, next)
	t.routerFrontends = next
	return true
}

// poolListenerRules returns the extra rules that are needed if the egress rule r allows the
// router's pool address. Rules are evaluated after address translation, so the router's listener
// addresses must be allowed too.
func (m *model) poolListenerRules(r *object.ResolvedRule) []loadbalancer.Rule {
	var out []loadbalancer.Rule
	for _, addr := range m.routerAddresses() {
		for _, port := range routernet.Ports {
			to := m.routerTarget(addr, port)
			if routernet.AllowsEgress(r, netip.AddrPortFrom(addr, port)) {
				out = append(out, loadbalancer.Rule{
					Peers: []netip.Addr{to.Addr()}, Ports: []loadbalancer.PortRange{{Protocol: loadbalancer.TCP, First: to.Port(), Last: to.Port()}},
				})
			}
		}
	}
	return out
}

// admitted removes the endpoints of s that the router must not use. The kernel enforces policies
// too, but it drops packets, which would leave clients waiting for a timeout.
func (m *model) admitted(s *service, endpoints []netip.AddrPort) []netip.AddrPort {
	access := routernet.NewAccess(s.Namespace, slices.Collect(maps.Values(m.policies)), m.ranges)
	return slices.DeleteFunc(endpoints, func(at netip.AddrPort) bool { return access.Check(at, len(s.Spec.Selector) > 0) != nil })
}

// touchIsolatedBackends schedules a recomputation of the backends that may be affected by policy
// changes in the given namespaces. The caller holds mu.
func (t *DataPlane) touchIsolatedBackends(namespaces map[string]bool) {
	if len(namespaces) == 0 {
		return
	}
	for key := range t.backends.watched {
		if namespaces[key.Namespace] || namespaces[ingress.SystemNamespace] {
			t.touchBackends(key)
		}
	}
}

func isRouterPort(protocol loadbalancer.Protocol, port uint16) bool {
	return protocol == loadbalancer.TCP && slices.Contains(routernet.Ports[:], port)
}

// routerListens reports whether the router, and no other program, listens on a port.
func (t *DataPlane) routerListens(protocol loadbalancer.Protocol, port uint16) (bool, error) {
	if t.cfg.PortUsers == nil || !isRouterPort(protocol, port) {
		return false, nil
	}
	users, err := t.cfg.PortUsers(routernet.Ports[:]...)
	return slices.ContainsFunc(users, func(l network.Listening) bool { return l.Port == port && l.Own }), err
}

// awaitRouter returns an error until the router has closed the ports that a host-network Pod
// declares. The router closes them as soon as it sees the Pod, but without this check the Pod could
// start first and crash.
func (t *DataPlane) awaitRouter(pod *corev1.Pod) error {
	for _, port := range routernet.HostPorts(&pod.Spec) {
		listens, err := t.routerListens(loadbalancer.TCP, port)
		if err != nil {
			return err
		}
		if listens {
			return fmt.Errorf("waiting for the router to release port %d/TCP on this node", port)
		}
	}
	return nil
}

// NodeIPs returns the sorted addresses of all nodes.
func (t *DataPlane) NodeIPs() []netip.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.model.addresses()
}
