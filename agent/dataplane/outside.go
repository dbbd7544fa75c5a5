package dataplane

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// frontOf is a port of a Service on every address of this machine.
func frontOf(p *corev1.ServicePort) loadbalancer.Frontend {
	return loadbalancer.Frontend{Protocol: protocolOf(p.Protocol), Port: uint16(p.Port)} //nolint:gosec // validated
}

// outer adds where connections from outside come to a port of a Service, beside its node port.
// here are its endpoints on this machine.
func (t *DataPlane) outer(out map[loadbalancer.Frontend]loadbalancer.Service, s *service, p *corev1.ServicePort, one loadbalancer.Service, here []netip.AddrPort) {
	one.Sources = networking.SourceRanges(s.Service)
	f := frontOf(p)
	entry := one
	entry.Outside = true
	if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		entry.Endpoints, entry.Silent = here, true
	}
	for _, u := range t.model.uses(object.KeyOf(s.Service)) {
		at := entry
		if u.Node != t.cfg.Node { // only what this machine and its Pods send comes by here
			at.Endpoints, at.Silent = one.Endpoints, one.Silent
		}
		out[loadbalancer.Frontend{Addr: u.Address, Protocol: f.Protocol, Port: f.Port}] = at
	}
	if !networking.OnNodes(s.Service, len(t.model.pools) > 0) || networking.AwaitsPorts(s.Service) {
		return
	}
	// What this machine and its Pods send to another node's address takes the short way.
	for _, addr := range networking.IngressAddresses(s.Service) {
		if addr != t.cfg.Address && addr.Is4() {
			out[loadbalancer.Frontend{Addr: addr, Protocol: f.Protocol, Port: f.Port}] = one
		}
	}
	if !t.own(f) && t.opens(s.Service) {
		out[f] = entry
	}
}

// opens tells whether the ports of a Service are open on this machine.
func (t *DataPlane) opens(s *corev1.Service) bool {
	return t.model.here == nil || networking.LetsIn(t.model.here) && len(networking.PortsTakenOn(s, t.model.here)) == 0
}

// serviceAt names the Service of type LoadBalancer that has a port of this machine.
func (t *DataPlane) serviceAt(f loadbalancer.Frontend) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f.Addr.IsLoopback() {
		return ""
	}
	f.Addr = netip.Addr{}
	for _, key := range t.model.balanced() {
		if _, has := t.model.services[key].fronts[f]; has {
			return key.Namespace + "/" + key.Name
		}
	}
	return ""
}

// giveBack hands ports that a Pod leaves to the Service that waits for them. With mu held.
func (t *DataPlane) giveBack(change *loadbalancer.Change) {
	for _, f := range slices.Clone(change.Delete) {
		for _, key := range t.model.all() {
			if one, has := t.model.services[key].fronts[f]; has {
				if change.Put == nil {
					change.Put = map[loadbalancer.Frontend]loadbalancer.Service{}
				}
				change.Put[f], change.Delete = one, remove(change.Delete, f)
			}
		}
	}
}

// whoReturns lists the nodes that answers are handed back to, and those that hand them back
// here. With mu held.
func (t *DataPlane) whoReturns() []loadbalancer.Peer {
	if t.cfg.Key != nil {
		return nil
	}
	var out []loadbalancer.Peer
	for _, o := range t.cfg.Overlay.Origins() {
		one := loadbalancer.Peer{Via: o.Via, MACs: o.MACs}
		if n := t.model.nodes[o.Peer]; n.returns {
			one.Blocks = n.blocks
		}
		out = append(out, one)
	}
	return out
}

func samePeers(a, b []loadbalancer.Peer) bool {
	return slices.EqualFunc(a, b, func(a, b loadbalancer.Peer) bool {
		return a.Via == b.Via && slices.Equal(a.MACs, b.MACs) && slices.Equal(a.Blocks, b.Blocks)
	})
}

// NodeAddresses returns the extra entries of this node's status.addresses: its subnets and gateways,
// whether it accepts returned replies, and the ports that its programs listen on.
func (t *DataPlane) NodeAddresses() []corev1.NodeAddress {
	out := t.floating.networks.list()
	t.mu.Lock()
	returns, blocks := t.begun && t.cfg.Key == nil && t.cfg.Table.Returns(), t.model.nodes[t.cfg.Node].blocks
	t.mu.Unlock()
	if returns && len(blocks) > 0 {
		out = append(out, corev1.NodeAddress{Type: networking.AddressReturn, Address: blocks[0].Addr().String()})
	}
	if t.cfg.Listeners == nil {
		return out
	}
	list, err := t.cfg.Listeners(Resolver)
	if err != nil {
		t.log.Debug("cannot tell which ports are taken", "err", err)
		return out
	}
	pods := t.podNames()
	for _, l := range list {
		protocol := loadbalancer.Protocol(l.Protocol)
		if t.own(loadbalancer.Frontend{Protocol: protocol, Port: l.Port}) {
			continue
		}
		if len(out) == maxListeners {
			break
		}
		name := corev1.ProtocolTCP
		if protocol == loadbalancer.UDP {
			name = corev1.ProtocolUDP
		}
		out = append(out, networking.Listener{Port: int32(l.Port), Protocol: name, Program: cmp.Or(podIn(l.Cgroup, pods), l.Program)}.Address())
	}
	return out
}

// podNames names the Pods of this machine by their uids, as people are told of them.
func (t *DataPlane) podNames() map[string]string {
	out := map[string]string{}
	for _, row := range t.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(t.cfg.Node)) {
		out[row.UID] = "pod " + row.Key.Namespace + "/" + row.Key.Name
	}
	return out
}

// podIn names the Pod whose program runs in a cgroup, empty if it is none's. A Pod's own is called as
// its uid. Only one with the network of its node listens where the others do.
func podIn(cgroup string, pods map[string]string) string {
	for name := range strings.SplitSeq(cgroup, "/") {
		if pod := pods[name]; pod != "" {
			return pod
		}
	}
	return ""
}

// maxListeners bounds what a Node says of its ports. Those with low numbers come first.
const maxListeners = 100
