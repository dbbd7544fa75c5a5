package dataplane

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// frontends works out where the connections of a Service go, by what is known now.
func (t *DataPlane) frontends(s *service) map[loadbalancer.Frontend]loadbalancer.Service {
	out := map[loadbalancer.Frontend]loadbalancer.Service{}
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return out
	}
	vip, err := netip.ParseAddr(s.Spec.ClusterIP)
	headless := err != nil
	list, last := t.targets(s)
	if networking.AllPorts(s.Service) && !headless {
		t.addAllPorts(out, s, vip)
	}
	for i := range s.Spec.Ports {
		p := &s.Spec.Ports[i]
		protocol := protocolOf(p.Protocol)
		port := uint16(p.Port) //nolint:gosec // validated
		all, here := t.endpoints(list, p)
		lastOfAll, lastHere := t.endpoints(last, p)
		all, here = orLast(all, lastOfAll), orLast(here, lastHere)
		one := loadbalancer.Service{Endpoints: all, Affinity: s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP}
		if !headless {
			inside := one
			if s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal {
				inside.Endpoints, inside.Silent = here, true
			}
			out[loadbalancer.Frontend{Addr: vip, Protocol: protocol, Port: port}] = inside
		}
		if !headless {
			t.outer(out, s, p, one, here)
		}
		if outer := (loadbalancer.Frontend{Protocol: protocol, Port: uint16(p.NodePort)}); p.NodePort > 0 && !t.own(outer) { //nolint:gosec // validated
			outside := one
			if networking.Balanced(s.Service) { // another load balancer connects from its own addresses
				outside.Sources = networking.SourceRanges(s.Service)
			}
			if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
				outside.Endpoints, outside.Keep, outside.Silent = here, true, true
			}
			out[outer] = outside
		}
	}
	return out
}

func protocolOf(p corev1.Protocol) loadbalancer.Protocol {
	if p == corev1.ProtocolUDP {
		return loadbalancer.UDP
	}
	return loadbalancer.TCP
}

// A candidate is an endpoint that a Service's requests may be sent to now.
type candidate struct {
	*discoveryv1.Endpoint
	slice *discoveryv1.EndpointSlice
	addr  netip.Addr
}

// candidates lists the endpoints of a Service that are ready: as was agreed, less what
// gossip says right now.
func (t *DataPlane) candidates(s *service) []candidate {
	var out, doubtful []candidate
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			c := candidate{Endpoint: &slice.Endpoints[i], slice: slice}
			var ok bool
			if c.addr, ok = addrOf(c.Endpoint); !ok || !t.serves(s, c.Endpoint) {
				continue
			}
			switch node := nodeName(c.Endpoint); {
			case t.model.nodes[node].lost:
			case (t.suspect[node] || t.model.nodes[node].apart) && node != t.cfg.Node:
				doubtful = append(doubtful, c)
			default:
				out = append(out, c)
			}
		}
	}
	// Before the verdict, which gossip is not, no more than half of a Service's
	// endpoints are taken away.
	slices.SortFunc(doubtful, func(a, b candidate) int { return a.addr.Compare(b.addr) })
	for len(doubtful) > len(out) {
		out, doubtful = append(out, doubtful[0]), doubtful[1:]
	}
	return out
}

// serves tells whether an endpoint is ready, by the word of its node if that is newer than
// what was agreed.
func (t *DataPlane) serves(s *service, e *discoveryv1.Endpoint) bool {
	agreed := isTrue(e.Conditions.Ready)
	word, said := t.words[nodeName(e)]
	if !said || e.TargetRef == nil || s.Spec.PublishNotReadyAddresses {
		return agreed
	}
	return word.Ready(e.TargetRef.UID, agreed) && !isTrue(e.Conditions.Terminating)
}

// endpoints lists where those who are sent to a port arrive, and those of them on this
// node.
func (t *DataPlane) endpoints(list []candidate, p *corev1.ServicePort) (all, here []netip.AddrPort) {
	for _, c := range list {
		at := slices.IndexFunc(c.slice.Ports, func(have discoveryv1.EndpointPort) bool {
			return have.Name != nil && *have.Name == p.Name && have.Port != nil && (have.Protocol == nil || *have.Protocol == p.Protocol)
		})
		if at < 0 {
			continue
		}
		one := netip.AddrPortFrom(c.addr, uint16(*c.slice.Ports[at].Port)) //nolint:gosec // a port
		all = append(all, one)
		if nodeName(c.Endpoint) == t.cfg.Node {
			here = append(here, one)
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all), here
}

func nodeName(e *discoveryv1.Endpoint) string {
	if e.NodeName == nil {
		return ""
	}
	return *e.NodeName
}

func hostName(e *discoveryv1.Endpoint) string {
	if e.Hostname == nil {
		return ""
	}
	return *e.Hostname
}

// entry is what names of a Service lead to.
func (t *DataPlane) entry(s *service) dns.Entry {
	e := dns.Entry{Name: s.Name + "." + s.Namespace + ".svc"}
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		e.Alias = s.Spec.ExternalName
		return e
	}
	for _, name := range networking.NamesOf(s.Service) {
		e.Also = append(e.Also, name+"."+s.Namespace+".svc")
	}
	headless := networking.Headless(s.Service)
	if addr, err := netip.ParseAddr(s.Spec.ClusterIP); err == nil {
		e.Addrs = []netip.Addr{addr}
		for i := range s.Spec.Ports {
			p := &s.Spec.Ports[i]
			e.Ports = append(e.Ports, dns.Port{Name: p.Name, Protocol: protocolOf(p.Protocol).String(), Number: uint16(p.Port)}) //nolint:gosec // validated
		}
	}
	if networking.AllPorts(s.Service) {
		t.addComposeNames(&e, s)
		return e
	}
	for _, c := range t.candidates(s) {
		host := dns.Host{Addr: c.addr, Name: hostName(c.Endpoint)}
		if !headless {
			if host.Name != "" {
				e.Hosts = append(e.Hosts, host)
			}
			continue
		}
		for _, p := range c.slice.Ports {
			if p.Port != nil && p.Name != nil {
				host.Ports = append(host.Ports, dns.Port{Name: *p.Name, Protocol: protocolOf(protocolIn(p)).String(), Number: uint16(*p.Port)}) //nolint:gosec // a port
			}
		}
		e.Addrs = append(e.Addrs, c.addr)
		e.Hosts = append(e.Hosts, host)
	}
	e.Hosts = append(e.Hosts, t.notReady(s, e.Hosts)...)
	slices.SortFunc(e.Addrs, netip.Addr.Compare)
	e.Addrs = slices.Compact(e.Addrs)
	return e
}

// notReady are the Pods with a name of their own that are not among the ready ones. That name leads to
// them as soon as they have an address: the members of a database look for each other before they
// are ready.
func (t *DataPlane) notReady(s *service, ready []dns.Host) (out []dns.Host) {
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			name := hostName(e)
			addr, ok := addrOf(e)
			if !ok || name == "" || t.model.nodes[nodeName(e)].lost || slices.ContainsFunc(ready, func(h dns.Host) bool { return h.Name == name }) {
				continue
			}
			out = append(out, dns.Host{Addr: addr, Name: name})
		}
	}
	return out
}

func protocolIn(p discoveryv1.EndpointPort) corev1.Protocol {
	if p.Protocol == nil {
		return corev1.ProtocolTCP
	}
	return *p.Protocol
}
