package dataplane

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// frontends computes the frontends of a Service and their endpoints.
func (t *DataPlane) frontends(s *service) map[loadbalancer.Frontend]loadbalancer.Service {
	out := map[loadbalancer.Frontend]loadbalancer.Service{}
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return out
	}
	vip, err := netip.ParseAddr(s.Spec.ClusterIP)
	headless := err != nil
	list, fallback := t.targets(s)
	if networking.AllPorts(s.Service) && !headless {
		t.addAllPorts(out, s, vip)
	}
	for i := range s.Spec.Ports {
		p := &s.Spec.Ports[i]
		protocol := toProtocol(p.Protocol)
		port := uint16(p.Port)
		all, local := t.endpoints(list, p)
		fallbackAll, fallbackLocal := t.endpoints(fallback, p)
		all, local = orFallback(all, fallbackAll), orFallback(local, fallbackLocal)
		if networking.IsAPIService(s.Service) {
			all, local = t.apiEndpoints(), t.apiEndpoints()
		}
		svc := loadbalancer.Service{Endpoints: all, Affinity: s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP}
		svc.Silent = networking.IsAPIService(s.Service) && t.stopping
		if router := t.model.gatewayEndpoints(s, p); router != nil {
			svc = loadbalancer.Service{Endpoints: router, PreserveSource: true}
			local = router
		}
		if !headless {
			internal := svc
			if s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal {
				internal.Endpoints = local
				internal.Silent = true
			}
			out[loadbalancer.Frontend{Addr: vip, Protocol: protocol, Port: port}] = internal
		}
		if t.model.withheld[s.Namespace] {
			continue
		}
		if !headless {
			t.addExternalFrontends(out, s, p, svc, local)
		}
		if nodeFrontend := (loadbalancer.Frontend{Protocol: protocol, Port: uint16(p.NodePort)}); p.NodePort > 0 && !t.isAgentPort(nodeFrontend) && !t.model.isGuarded(s, hostFrontend(p)) {
			external := svc
			external.External = release.InProject(s.Namespace, s.Labels) // as with its other published ports
			external.Relayed = t.model.relaysFor(s.Namespace)
			if networking.Balanced(s.Service) { // a third-party load balancer would connect from its own addresses
				external.Sources = networking.SourceRanges(s.Service)
			}
			if s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
				external.Endpoints = local
				external.PreserveSource = true
				external.Silent = true
			}
			out[nodeFrontend] = external
		}
	}
	return out
}

func toProtocol(p corev1.Protocol) loadbalancer.Protocol {
	if p == corev1.ProtocolUDP {
		return loadbalancer.UDP
	}
	return loadbalancer.TCP
}

// A candidate is an endpoint that is eligible for a Service's traffic.
type candidate struct {
	*discoveryv1.Endpoint
	slice *discoveryv1.EndpointSlice
	addr  netip.Addr
}

// candidates returns the ready endpoints of a Service: the committed ones, adjusted by gossip
// state.
func (t *DataPlane) candidates(s *service) []candidate {
	var out, suspect []candidate
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			c := candidate{Endpoint: &slice.Endpoints[i], slice: slice}
			var ok bool
			if c.addr, ok = endpointAddr(c.Endpoint); !ok || !t.serves(s, c.Endpoint) {
				continue
			}
			switch node := nodeName(c.Endpoint); {
			case t.model.nodes[node].lost:
			case (t.suspect[node] || t.model.nodes[node].disconnected) && node != t.cfg.Node:
				suspect = append(suspect, c)
			default:
				out = append(out, c)
			}
		}
	}
	// Gossip is only advisory. Until the leader declares the suspect nodes lost, remove at most
	// half of a Service's endpoints.
	slices.SortFunc(suspect, func(a, b candidate) int { return a.addr.Compare(b.addr) })
	for len(suspect) > len(out) {
		out = append(out, suspect[0])
		suspect = suspect[1:]
	}
	return out
}

// serves reports whether an endpoint is ready. A report from its node overrides the committed
// state.
func (t *DataPlane) serves(s *service, e *discoveryv1.Endpoint) bool {
	committed := isTrue(e.Conditions.Ready)
	report, reported := t.readiness[nodeName(e)]
	if !reported || e.TargetRef == nil || s.Spec.PublishNotReadyAddresses {
		return committed
	}
	return report.Ready(e.TargetRef.UID, committed) && !isTrue(e.Conditions.Terminating)
}

// endpoints returns the target addresses for a Service port, and the subset on this node.
func (t *DataPlane) endpoints(list []candidate, p *corev1.ServicePort) (all, local []netip.AddrPort) {
	for _, c := range list {
		at := slices.IndexFunc(c.slice.Ports, func(port discoveryv1.EndpointPort) bool {
			return port.Name != nil && *port.Name == p.Name && port.Port != nil && (port.Protocol == nil || *port.Protocol == p.Protocol)
		})
		if at < 0 {
			continue
		}
		target := netip.AddrPortFrom(c.addr, uint16(*c.slice.Ports[at].Port))
		all = append(all, target)
		if nodeName(c.Endpoint) == t.cfg.Node {
			local = append(local, target)
		}
	}
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all), local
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

// entry returns the DNS entry of a Service.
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
			e.Ports = append(e.Ports, dns.Port{Name: p.Name, Protocol: toProtocol(p.Protocol).String(), Number: uint16(p.Port)})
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
				host.Ports = append(host.Ports, dns.Port{Name: *p.Name, Protocol: toProtocol(portProtocol(p)).String(), Number: uint16(*p.Port)})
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

// notReady returns the endpoints that have a hostname and are not listed in ready. A Pod's hostname
// resolves as soon as the Pod has an address, because members of a database cluster look each other
// up before they become ready.
func (t *DataPlane) notReady(s *service, ready []dns.Host) (out []dns.Host) {
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			name := hostName(e)
			addr, ok := endpointAddr(e)
			if !ok || name == "" || t.model.nodes[nodeName(e)].lost || slices.ContainsFunc(ready, func(h dns.Host) bool { return h.Name == name }) {
				continue
			}
			out = append(out, dns.Host{Addr: addr, Name: name})
		}
	}
	return out
}

func portProtocol(p discoveryv1.EndpointPort) corev1.Protocol {
	if p.Protocol == nil {
		return corev1.ProtocolTCP
	}
	return *p.Protocol
}
