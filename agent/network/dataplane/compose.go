package dataplane

import (
	"cmp"
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// labelService is the label that names a Pod's Compose service. The Service selects on it.
const labelService = "app"

// dockerResolver is redirected to Resolver inside the Pods of a Compose project.
var dockerResolver = netip.MustParseAddr("127.0.0.11")

// An attachment describes how a local Pod is attached to Compose networks. It is empty for a Pod
// that is not on any.
type attachment struct {
	networks  []string
	links     map[string]string
	upstreams []string
}

func attachmentOf(pod *corev1.Pod) attachment {
	a := attachment{networks: podspec.SplitList(pod.Annotations[podspec.AnnotationNetworks])}
	if len(a.networks) == 0 {
		return a
	}
	a.links = podspec.Links(pod.Annotations)
	if pod.Spec.DNSConfig != nil {
		for _, text := range pod.Spec.DNSConfig.Nameservers {
			if addr, err := netip.ParseAddr(text); err == nil && addr != Resolver && addr != dockerResolver {
				a.upstreams = append(a.upstreams, netip.AddrPortFrom(addr, 53).String())
			}
		}
	}
	return a
}

func (a attachment) equal(b attachment) bool {
	return slices.Equal(a.networks, b.networks) && maps.Equal(a.links, b.links) && slices.Equal(a.upstreams, b.upstreams)
}

// dnsClients returns the local Pods that are on Compose networks, or on none at all. The caller holds mu.
func (t *DataPlane) dnsClients() map[netip.Addr]dns.Client {
	out := map[netip.Addr]dns.Client{}
	for uid, l := range t.localPods {
		sealed := t.model.isConfined(l, composenet.SealedSuffix) || t.model.isConfined(l, composenet.ClosedSuffix)
		if len(l.networks) == 0 && !sealed {
			continue
		}
		out[l.Addr] = dns.Client{
			ID: uid, Namespace: l.namespace, Service: l.labels[labelService], Networks: l.networks, Links: l.links, Upstreams: l.upstreams,
			Subnets: t.model.projects[l.namespace].UsesSubnets(), Private: t.model.isCopy(l.namespace), Sealed: sealed,
			Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				return t.cfg.DialFrom(ctx, uid, network, addr)
			},
		}
	}
	return out
}

// isConfined reports whether the Compose service of a Pod has the egress policy with a suffix.
func (m *model) isConfined(l localPod, suffix string) bool {
	service := cmp.Or(l.labels[labelService], l.labels[composenet.LabelOneOffOf])
	policy := m.policies[state.Key{Kind: object.KindResolvedNetworkPolicy, Namespace: l.namespace, Name: service + suffix}]
	return policy != nil && policy.Spec.Egress != nil && m.projects[l.namespace] != nil
}

// isCompose reports whether a Service accepts connections before its Pods are healthy. Services of
// Compose projects do, because Docker makes a container reachable by name and on its published
// ports regardless of its health.
func isCompose(s *service) bool {
	return networking.AllPorts(s.Service) || networking.ComposePorts(s.Service)
}

// members returns a Service's endpoints, ready or not, except those on lost nodes. The running
// endpoints are sorted by Pod name.
func (t *DataPlane) members(s *service) (running, terminating []candidate) {
	for _, slice := range s.slices {
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			addr, ok := endpointAddr(e)
			switch {
			case !ok || e.TargetRef == nil || t.model.nodes[nodeName(e)].lost:
			case isTrue(e.Conditions.Terminating):
				terminating = append(terminating, candidate{e, slice, addr})
			default:
				running = append(running, candidate{e, slice, addr})
			}
		}
	}
	slices.SortFunc(running, func(a, b candidate) int { return strings.Compare(a.TargetRef.Name, b.TargetRef.Name) })
	return running, terminating
}

// targets returns the endpoints that get new connections, and the fallback endpoints to use if none
// is ready. A Compose service prefers healthy Pods, and uses unhealthy ones as a last resort.
func (t *DataPlane) targets(s *service) (ready, fallback []candidate) {
	ready = t.candidates(s)
	fallback = t.terminatingEndpoints(s)
	if t.wakeable(s) { // clients wait for a new Pod rather than use one that is about to stop
		if s.Annotations[autoscaling.AnnotationOnDemand] == autoscaling.OnDemandClosing {
			return nil, nil
		}
		return slices.DeleteFunc(ready, func(c candidate) bool { return isTrue(c.Conditions.Terminating) }), nil
	}
	if !isCompose(s) {
		return ready, fallback
	}
	// An older CLI sets publishNotReadyAddresses, which marks terminating endpoints as ready.
	ready = slices.DeleteFunc(ready, func(c candidate) bool { return isTrue(c.Conditions.Terminating) })
	if len(fallback) == 0 {
		fallback, _ = t.members(s)
	}
	return ready, fallback
}

// addAllPorts adds the frontends of a Service that forwards all ports: one for its cluster IP and
// one for each replica's address. If a replica is not a target for new connections, traffic to its
// address goes to the other replicas.
func (t *DataPlane) addAllPorts(out map[loadbalancer.Frontend]loadbalancer.Service, s *service, vip netip.Addr) {
	targets, fallback := t.targets(s)
	if len(targets) == 0 {
		targets = fallback
	}
	all := loadbalancer.Service{Affinity: s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP}
	for _, c := range targets {
		all.Endpoints = append(all.Endpoints, netip.AddrPortFrom(c.addr, 0))
	}
	slices.SortFunc(all.Endpoints, netip.AddrPort.Compare)
	out[loadbalancer.Frontend{Addr: vip, Protocol: loadbalancer.Any}] = all
	t.addLoopbackPorts(out, s, targets)

	running, _ := t.members(s)
	for i, addr := range replicaAddrs(s, len(running)) {
		if endpoint := netip.AddrPortFrom(running[i].addr, 0); slices.Contains(all.Endpoints, endpoint) {
			out[loadbalancer.Frontend{Addr: addr, Protocol: loadbalancer.Any}] = loadbalancer.Service{Endpoints: []netip.AddrPort{endpoint}}
		}
	}
}

// replicaAddrs returns the stable addresses of a Compose service's replicas, or nil if the service
// has only one replica.
func replicaAddrs(s *service, replicas int) []netip.Addr {
	vip, err := netip.ParseAddr(s.Spec.ClusterIP)
	if err != nil || len(s.networks) == 0 || replicas < 2 || replicas > loadbalancer.MaxReplicas {
		return nil
	}
	var out []netip.Addr
	for n := range uint8(replicas) {
		out = append(out, loadbalancer.ReplicaAddr(vip, n+1))
	}
	return out
}

func candidateAddrs(list []candidate) []netip.Addr {
	var out []netip.Addr
	for _, c := range list {
		out = append(out, c.addr)
	}
	return out
}

// addComposeNames adds the Compose names of a Service that forwards all ports to its DNS entry.
func (t *DataPlane) addComposeNames(e *dns.Entry, s *service) {
	running, _ := t.members(s)
	for _, c := range running { // the DNS server uses these to find a Pod's namespace
		e.Hosts = append(e.Hosts, dns.Host{Addr: c.addr, Name: hostName(c.Endpoint)})
	}
	if len(s.networks) == 0 {
		return
	}
	scope := &dns.Scope{Namespace: s.Namespace, Service: s.Spec.Selector[labelService], Private: t.model.isCopy(s.Namespace)}
	members := candidateAddrs(running)
	prefix := s.Annotations[networking.AnnotationReplicaPrefix]
	replicas := replicaAddrs(s, len(running))
	// Resolve to the replica addresses only if several Pods get connections. A Pod that is still
	// starting during a rolling update does not turn the service into a scaled one.
	addrs := e.Addrs
	ready, fallback := t.targets(s)
	scaled := len(replicas) > 0 && (len(ready) > 1 || len(ready) == 0 && len(fallback) > 1)
	if scaled {
		addrs = replicas
	}
	for _, network := range slices.Sorted(maps.Keys(s.networks)) {
		m := s.networks[network]
		add := func(r dns.Record) {
			r.Network = network
			scope.Records = append(scope.Records, r)
		}
		var inSubnet netip.Addr
		if !scaled || m.Addr.IsValid() {
			inSubnet = t.model.subnetAddr(s.Namespace, scope.Service, network)
		}
		for _, name := range m.Names {
			add(dns.Record{Name: name, Addrs: addrs, InSubnet: inSubnet, Fixed: m.Addr, Inside: members, Service: true})
		}
		add(dns.Record{Name: "tasks." + m.Names[0], Addrs: members})
		for _, c := range running {
			add(dns.Record{Name: c.TargetRef.Name, Addrs: []netip.Addr{c.addr}}) // the Pod's default hostname
		}
		switch {
		case len(replicas) == 0:
			name := m.Names[0]
			if prefix != "" {
				name = prefix + "-1"
			}
			add(dns.Record{Name: name, Addrs: e.Addrs, InSubnet: inSubnet, Fixed: m.Addr, Inside: members, Service: true, Pointer: true})
		case prefix != "":
			for i := range replicas {
				add(dns.Record{Name: prefix + "-" + strconv.Itoa(i+1), Addrs: replicas[i : i+1], Inside: members[i : i+1], Pointer: true})
			}
		}
	}
	e.Scope = scope
}

// aliases computes the address at which each local Pod reaches each service on its Compose
// networks. If a service has one replica, its outgoing connections appear to come from that same
// address, so that an allowlist of service names works. If it has several, each replica keeps its
// own source address, because replicas identify each other by address. The caller holds mu.
func (t *DataPlane) aliases() []loadbalancer.Alias {
	var pods []localPod
	for _, l := range t.localPods {
		if len(l.networks) > 0 {
			pods = append(pods, l)
		}
	}
	if len(pods) == 0 {
		return nil
	}
	var out []loadbalancer.Alias
	for _, s := range t.model.services {
		if len(s.networks) == 0 {
			continue
		}
		vip, err := netip.ParseAddr(s.Spec.ClusterIP)
		if err != nil {
			continue
		}
		var sources []netip.Addr
		if running, terminating := t.members(s); len(running) <= 1 {
			sources = candidateAddrs(append(running, terminating...))
		}
		for _, l := range pods {
			from := sources // only for the first shared network, whose address DNS returns
			for _, network := range l.networks {
				m, shared := s.networks[network]
				if !shared {
					continue
				}
				alias := loadbalancer.Alias{Pod: l.Addr, Service: vip, Addr: vip, Sources: from}
				if addr := t.model.subnetAddrFor(l.namespace, s.Namespace, s.Spec.Selector[labelService], network); addr.IsValid() {
					alias.Addr = addr
				} else if m.Addr.IsValid() && l.namespace == s.Namespace {
					alias.Addr = m.Addr
				}
				out = append(out, alias)
				from = nil
			}
		}
	}
	slices.SortFunc(out, func(a, b loadbalancer.Alias) int {
		return cmp.Or(a.Pod.Compare(b.Pod), a.Service.Compare(b.Service), a.Addr.Compare(b.Addr))
	})
	return out
}

// affectsAliases reports whether a change to these Services may change the result of aliases. It
// must be called before their frontends are updated.
func (t *DataPlane) affectsAliases(services []state.Key) bool {
	return slices.ContainsFunc(services, func(key state.Key) bool {
		fronts := t.model.deletedFrontends[key]
		if s := t.model.services[key]; s != nil {
			fronts = s.frontends
			if networking.AllPorts(s.Service) {
				return true
			}
		}
		for f := range fronts {
			if f.Protocol == loadbalancer.Any {
				return true
			}
		}
		return false
	})
}
