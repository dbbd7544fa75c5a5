package dataplane

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// hostFrontend returns the frontend for a Service port on all of this node's addresses.
func hostFrontend(p *corev1.ServicePort) loadbalancer.Frontend {
	return loadbalancer.Frontend{Protocol: toProtocol(p.Protocol), Port: uint16(p.Port)}
}

// addExternalFrontends adds the external frontends of a Service port, other than its node port.
// local lists the endpoints on this node.
func (t *DataPlane) addExternalFrontends(out map[loadbalancer.Frontend]loadbalancer.Service, s *service, p *corev1.ServicePort, svc loadbalancer.Service, local []netip.AddrPort) {
	svc.Sources = networking.SourceRanges(s.Service)
	f := hostFrontend(p)
	entry := svc
	entry.External = true
	if t.model.isGuarded(s, f) {
		t.addGuardedFrontend(out, s, f, entry)
		return
	}
	if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		entry.Endpoints = local
		entry.Silent = true
	}
	for _, u := range t.model.uses(object.KeyOf(s.Service)) {
		at := entry
		if u.Node != t.cfg.Node { // only traffic from this node and its Pods hits this frontend
			at.Endpoints = svc.Endpoints
			at.Silent = svc.Silent
		}
		out[loadbalancer.Frontend{Addr: u.Address, Protocol: f.Protocol, Port: f.Port}] = at
	}
	// Every node serves a translated address, so that it works wherever the provider sends it.
	if t.model.translates(s.Service) && !t.isAgentPort(f) && t.exposes(s.Service) {
		out[f] = entry
	}
	if !networking.OnNodes(s.Service, len(t.model.pools) > 0) || networking.AwaitsPorts(s.Service) {
		return
	}
	// Traffic from this node and its Pods to another node's address goes directly to the endpoints.
	for _, addr := range networking.IngressAddresses(s.Service) {
		if addr != t.cfg.Address && addr.Is4() {
			out[loadbalancer.Frontend{Addr: addr, Protocol: f.Protocol, Port: f.Port}] = svc
		}
	}
	if !t.isAgentPort(f) && t.exposes(s.Service) {
		entry.Relayed = t.model.relaysFor(s.Namespace)
		out[f] = entry
	}
}

// isGuarded reports whether a published port opens only over IPv6, or is restricted by the firewall of the
// project's original node. It must not open as a node port or on a pool address.
func (m *model) isGuarded(s *service, f loadbalancer.Frontend) bool {
	return networking.Balanced(s.Service) && (s.ipv6Only[f] || m.origin(s.Namespace).Restricts(portOf(f)))
}

// addGuardedFrontend adds the only external frontend of such a port.
func (t *DataPlane) addGuardedFrontend(out map[loadbalancer.Frontend]loadbalancer.Service, s *service, f loadbalancer.Frontend, entry loadbalancer.Service) {
	origin := t.model.origin(s.Namespace)
	if origin.Restricts(portOf(f)) && origin.Node != t.cfg.Node {
		return
	}

	if !networking.AwaitsPorts(s.Service) && !t.isAgentPort(f) && t.exposes(s.Service) {
		entry.Relayed = s.ipv6Only[f] || t.model.relaysFor(s.Namespace)
		out[f] = entry
	}
}

func portOf(f loadbalancer.Frontend) composenet.Port {
	return composenet.Port{Number: f.Port, Protocol: strings.ToUpper(f.Protocol.String())}
}

// exposes reports whether a Service's ports are open on this node.
func (t *DataPlane) exposes(s *corev1.Service) bool {
	return t.model.selfNode == nil || networking.AcceptsIngress(t.model.selfNode) && len(networking.PortsTakenOn(s, t.model.selfNode)) == 0
}

// serviceAt returns the name of the LoadBalancer Service that uses a host port, or "".
func (t *DataPlane) serviceAt(f loadbalancer.Frontend) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f.Addr.IsLoopback() && f.Addr != localhost {
		return ""
	}
	f.Addr = netip.Addr{}
	for _, key := range t.model.balanced() {
		if _, ok := t.model.services[key].frontends[f]; ok {
			return key.Namespace + "/" + key.Name
		}
	}
	return ""
}

// restoreServicePorts hands the host ports that a Pod releases back to the Services that are
// waiting for them. The caller holds mu.
func (t *DataPlane) restoreServicePorts(change *loadbalancer.Change) {
	for _, f := range slices.Clone(change.Delete) {
		for _, key := range t.model.all() {
			if svc, ok := t.model.services[key].frontends[f]; ok {
				if change.Put == nil {
					change.Put = map[loadbalancer.Frontend]loadbalancer.Service{}
				}
				change.Put[f] = svc
				change.Delete = remove(change.Delete, f)
			}
		}
	}
}

// returnPeers returns the nodes that this node sends replies back to, and those that send replies
// back to it. The caller holds mu.
func (t *DataPlane) returnPeers() []loadbalancer.Peer {
	var out []loadbalancer.Peer
	for _, o := range t.cfg.Overlay.Origins() {
		peer := loadbalancer.Peer{Via: o.Via, MACs: o.MACs}
		if n := t.model.nodes[o.Peer]; n.returns && t.usesInnerTunnel() {
			peer.Blocks = n.blocks
		}
		out = append(out, peer)
	}
	return out
}

func samePeers(a, b []loadbalancer.Peer) bool {
	return slices.EqualFunc(a, b, func(a, b loadbalancer.Peer) bool {
		return a.Via == b.Via && slices.Equal(a.MACs, b.MACs) && slices.Equal(a.Blocks, b.Blocks)
	})
}

// NodeAddresses returns the extra entries for this node's status.addresses. They list the node's
// subnets and gateways, its support for sending replies back through other nodes, and the ports
// that host programs listen on.
func (t *DataPlane) NodeAddresses() []corev1.NodeAddress {
	out := t.floating.networks.list()
	t.mu.Lock()
	returns := t.initialized && t.returnsReplies() && t.cfg.Table.ReturnsReplies()
	blocks := t.model.nodes[t.cfg.Node].blocks
	t.mu.Unlock()
	if returns && len(blocks) > 0 {
		out = append(out, corev1.NodeAddress{Type: networking.AddressReturn, Address: blocks[0].Addr().String()})
	}
	if t.cfg.Listeners == nil {
		return out
	}
	list, err := t.cfg.Listeners(func(protocol uint8, local netip.AddrPort) bool {
		return local.Addr() == Resolver || local.Addr() == routernet.LocalAddr ||
			t.isAgentPort(loadbalancer.Frontend{Protocol: loadbalancer.Protocol(protocol), Port: local.Port()})
	})
	if err != nil {
		t.log.Debug("failed to list listening ports", "err", err)
		return out
	}
	pods := t.podNames()
	for _, l := range list {
		protocol := loadbalancer.Protocol(l.Protocol)
		if l.Own && isRouterPort(protocol, l.Port) {
			continue
		}
		if len(out) == maxListeners {
			break
		}
		name := corev1.ProtocolTCP
		if protocol == loadbalancer.UDP {
			name = corev1.ProtocolUDP
		}
		out = append(out, networking.Listener{Port: int32(l.Port), Protocol: name, Program: cmp.Or(podForCgroup(l.Cgroup, pods), l.Program)}.Address())
	}
	return out
}

// podNames returns the display names of the local Pods, by UID.
func (t *DataPlane) podNames() map[string]string {
	out := map[string]string{}
	for _, row := range t.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(t.cfg.Node)) {
		out[row.UID] = "pod " + row.Key.Namespace + "/" + row.Key.Name
	}
	return out
}

// podForCgroup returns the name of the Pod that a cgroup belongs to, or "". A Pod's cgroup is named
// after its UID. Only host-network Pods can listen on host ports.
func podForCgroup(cgroup string, pods map[string]string) string {
	for name := range strings.SplitSeq(cgroup, "/") {
		if pod := pods[name]; pod != "" {
			return pod
		}
	}
	return ""
}

// maxListeners limits the number of ports in a Node's status. Lower ports take precedence.
const maxListeners = 100
