package dataplane

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/overlay"
)

var anywhere = []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0)}

// projectRules computes what the local Pods of projects admit.
type projectRules struct {
	roster   roster
	common   loadbalancer.Rule // what every project admits
	policies map[state.Key]*object.ResolvedNetworkPolicy
	services map[string][]*service // those that open their ports to all clients, by namespace
}

// projectRules indexes the model. The caller holds mu.
func (t *DataPlane) projectRules() *projectRules {
	r := &projectRules{roster: t.roster(), policies: t.model.policies, services: map[string][]*service{}}

	r.common.Peers = slices.Concat(t.model.addresses(), t.model.routerPeers())
	for _, n := range t.model.nodes {
		if len(n.blocks) > 0 {
			r.common.Peers = append(r.common.Peers, n.blocks[0].Addr()) // its address on tunnels
		}
	}
	if t.cfg.Mode == overlay.Direct {
		r.common.Nets = outsideOf(t.cfg.Ranges.Pods())
	}

	for key, s := range t.model.services {
		if object.OpensToAll(s.Service) {
			r.services[key.Namespace] = append(r.services[key.Namespace], s)
		}
	}
	return r
}

// outsideOf returns prefixes that cover all other addresses than those of p.
func outsideOf(p netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for bit := range p.Bits() {
		addr := p.Addr().As4()
		addr[bit/8] ^= 0x80 >> (bit % 8)
		out = append(out, netip.PrefixFrom(netip.AddrFrom4(addr), bit+1).Masked())
	}
	return out
}

// class returns what a Pod admits. Its name is unique among the local Pods, unless they admit the same.
func (r *projectRules) class(l localPod, added loadbalancer.Class) loadbalancer.Class {
	ports, ipv6Only := r.openPorts(l)
	c := loadbalancer.Class{
		Name:  fmt.Sprintf("project %v %v %v %s", l.networks, ports, ipv6Only, added.Name),
		Rules: append([]loadbalancer.Rule{r.common, {Peers: r.roster.on(l.networks)}}, added.Rules...),
	}
	if len(ports) > 0 {
		c.Rules = append(c.Rules, loadbalancer.Rule{Nets: anywhere, Ports: ports})
	}
	if len(ipv6Only) > 0 {
		c.Rules = append(c.Rules, loadbalancer.Rule{Nets: []netip.Prefix{composenet.StandInRange}, Ports: ipv6Only})
	}
	return c
}

// openPorts returns the sorted ports of a Pod that admit all clients, and those that admit only IPv6
// visitors. A port that is published only on 127.0.0.1 is among neither.
func (r *projectRules) openPorts(l localPod) (all, ipv6Only []loadbalancer.PortRange) {
	// A release from before the isolation may publish ports of a service whose networks are all internal.
	sealed := r.policies[state.Key{Kind: object.KindResolvedNetworkPolicy, Namespace: l.namespace, Name: l.labels[labelService] + composenet.SealedSuffix}] != nil

	for f, port := range l.hostPorts {
		if !f.Addr.IsLoopback() && !sealed {
			all = append(all, loadbalancer.PortRange{Protocol: f.Protocol, First: port, Last: port})
		}
	}
	for _, s := range r.services[l.namespace] {
		if !networking.Selects(s.Service, l.labels) || sealed && release.InProject(s.Namespace, s.Labels) {
			continue
		}
		for i := range s.Spec.Ports {
			port, exists := l.targetOf(&s.Spec.Ports[i])
			switch {
			case !exists:
			case s.ipv6Only[hostFrontend(&s.Spec.Ports[i])]:
				ipv6Only = append(ipv6Only, port)
			default:
				all = append(all, port)
			}
		}
	}
	return sortPorts(all), sortPorts(ipv6Only)
}

// sortPorts sorts ports in place, and removes duplicates.
func sortPorts(ports []loadbalancer.PortRange) []loadbalancer.PortRange {
	slices.SortFunc(ports, func(a, b loadbalancer.PortRange) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.First, b.First))
	})
	return slices.Compact(ports)
}

// targetOf returns the port of the Pod to which a port of a Service leads.
func (l localPod) targetOf(p *corev1.ServicePort) (_ loadbalancer.PortRange, exists bool) {
	protocol := toProtocol(p.Protocol)
	if p.TargetPort.Type == intstr.String {
		port := l.ports[p.TargetPort.StrVal]
		return port, port.Protocol == protocol
	}

	number := uint16(cmp.Or(p.TargetPort.IntVal, p.Port))
	return loadbalancer.PortRange{Protocol: protocol, First: number, Last: number}, true
}

// projectOf returns the ProjectNetwork that governs a local Pod, or nil. A sandbox whose Pod is unknown may
// belong to the project of its namespace.
func (m *model) projectOf(l localPod) *projectnetwork.ProjectNetwork {
	if l.isMember() || l.name == "" {
		return m.projects[l.namespace]
	}
	return nil
}
