package dataplane

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/relay"
)

// RelayAddr is where the relay accepts the connections that wait for a trial. Every node has it.
var RelayAddr = netip.MustParseAddrPort("169.254.53.81:7481")

var localhost = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// loopbackAliases also have the ports that are published on all addresses. Debian and Ubuntu resolve the
// host's name to 127.0.1.1.
var loopbackAliases = []netip.Addr{localhost, netip.AddrFrom4([4]byte{127, 0, 1, 1})}

// Relay serves ports from sockets of the host. It is implemented by relay.Supervisor.
type Relay interface {
	Set(cfg relay.Config)
	Sync() error
	Status() (relay.Status, error)
	LookUp(standIn netip.Addr) ([]netip.Prefix, error)
	Run(ctx context.Context) error
	Stop() error
}

// A publishedPort is a frontend on addresses of this host.
type publishedPort struct {
	loadbalancer.Service
	namespace string
	ipv6Only  bool
}

// publishedPorts returns the frontends on all addresses of this host or on loopback, and the host ports. The
// caller holds mu.
func (t *DataPlane) publishedPorts() map[loadbalancer.Frontend]publishedPort {
	out := map[loadbalancer.Frontend]publishedPort{}
	for _, s := range t.model.services {
		for f, svc := range s.frontends {
			if !f.Addr.IsValid() || f.Addr.IsLoopback() {
				out[f] = publishedPort{Service: svc, namespace: s.Namespace, ipv6Only: s.ipv6Only[f]}
			}
		}
	}
	t.forEachHostPort(func(namespace string, f loadbalancer.Frontend, svc loadbalancer.Service) {
		out[f] = publishedPort{Service: svc, namespace: namespace}
	})
	return out
}

// ipv6OnlyPorts returns the frontends of a Service that only the relay's IPv6 sockets lead to.
func ipv6OnlyPorts(s *corev1.Service) map[loadbalancer.Frontend]bool {
	text := s.Annotations[composenet.AnnotationIPv6Only]
	if text == "" {
		return nil
	}

	names := strings.Split(text, ",")
	out := map[loadbalancer.Frontend]bool{}
	for i := range s.Spec.Ports {
		if p := &s.Spec.Ports[i]; slices.Contains(names, p.Name) {
			out[hostFrontend(p)] = true
		}
	}
	return out
}

// relaysFor reports whether a namespace's ports must pass this host's rules for incoming connections.
func (m *model) relaysFor(namespace string) bool {
	origin := m.origin(namespace)
	return origin.Relayed && origin.Node == m.self
}

// relayPorts returns the sorted ports of the relay. The caller holds mu.
func (t *DataPlane) relayPorts() []relay.Port {
	published := t.publishedPorts()
	ports := map[relay.Socket]relay.Port{}
	add := func(addr netip.Addr, f loadbalancer.Frontend) {
		socket := relay.Socket{Addr: netip.AddrPortFrom(addr, f.Port), UDP: f.Protocol == loadbalancer.UDP}
		ports[socket] = relay.Port{
			Socket:      socket,
			Target:      netip.AddrPortFrom(cmp.Or(f.Addr, t.cfg.Address), f.Port),
			HostIsLocal: t.model.projects[published[f].namespace].UsesSubnets(), // like Docker's gateway
		}
	}

	for f, p := range published {
		switch {
		case p.ipv6Only:
		case p.Relayed:
			add(cmp.Or(f.Addr, netip.IPv4Unspecified()), f)
		case !f.Addr.IsValid():
			for _, addr := range loopbackAliases {
				if _, hasOwnPort := published[loadbalancer.Frontend{Addr: addr, Protocol: f.Protocol, Port: f.Port}]; !hasOwnPort {
					add(addr, f)
				}
			}
		}
	}
	for _, s := range t.model.services {
		for _, b := range s.ipv6 {
			if f, ok := targetOfBinding(published, s.Namespace, b); ok && !t.lacksRules(s.Namespace, f) {
				add(b.Addr.Addr(), f)
			}
		}
	}

	return slices.SortedFunc(maps.Values(ports), func(a, b relay.Port) int { return strings.Compare(a.String(), b.String()) })
}

// lacksRules reports whether a port is restricted, and the firewall's rules for it are missing. The firewall
// then closes the port over IPv4, but the relay's connections do not pass that rule.
func (t *DataPlane) lacksRules(namespace string, f loadbalancer.Frontend) bool {
	origin := t.model.origin(namespace)
	if t.cfg.IsProtected == nil || origin.Relayed || !origin.Restricts(portOf(f)) {
		return false
	}
	return !t.cfg.IsProtected(portOf(f))
}

// UpdateRelay reads Config.IsProtected again.
func (t *DataPlane) UpdateRelay() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.initialized && t.tableErr == nil {
		t.updateRelay()
	}
}

// targetOfBinding returns the frontend of a namespace to which an IPv6 port leads.
func targetOfBinding(published map[loadbalancer.Frontend]publishedPort, namespace string, b composenet.Binding) (_ loadbalancer.Frontend, open bool) {
	for _, addr := range []netip.Addr{{}, localhost} {
		f := loadbalancer.Frontend{Addr: addr, Protocol: toProtocol(corev1.Protocol(b.Protocol)), Port: b.Addr.Port()}
		if p, exists := published[f]; exists && p.namespace == namespace {
			return f, len(p.Sources) == 0 // source ranges admit no IPv6 address
		}
	}
	return loadbalancer.Frontend{}, false
}

// updateRelay sends the relay its ports. The table must have their frontends. The caller holds mu.
func (t *DataPlane) updateRelay() {
	if t.cfg.Relay == nil {
		return
	}

	cfg := relay.Config{Ports: t.relayPorts(), Host: t.cfg.Address, ExitWithAgent: t.cfg.Format() < projectnetwork.Format}
	if blocks := t.model.nodes[t.cfg.Node].blocks; len(blocks) > 0 {
		cfg.Local = blocks[0].Addr()
	}
	if t.relayHolds {
		cfg.Held = RelayAddr
	}
	t.cfg.Relay.Set(cfg)
}

// acceptedClients returns loadbalancer.Closures.Accepted for the paused frontends of each namespace. It first
// has the relay listen for them. The caller holds mu.
func (t *DataPlane) acceptedClients(paused map[string][]loadbalancer.Frontend) map[loadbalancer.Frontend][]netip.Addr {
	if t.cfg.Relay == nil || len(paused) == 0 {
		t.relayHolds = false
		return nil
	}
	if !t.relayHolds {
		t.relayHolds = true
		t.updateRelay()
		_ = t.cfg.Relay.Sync() // Status has the result
	}

	status, err := t.cfg.Relay.Status()
	if err != nil || slices.ContainsFunc(status.Unbound, func(u relay.Unbound) bool { return u.Addr == RelayAddr }) {
		return nil // the connections wait unanswered
	}

	out := map[loadbalancer.Frontend][]netip.Addr{}
	for namespace, frontends := range paused {
		maps.Copy(out, t.acceptedFor(namespace, frontends))
	}
	return out
}

// acceptedFor returns the local Pods that a held project is known to admit at each frontend. The project's
// Pods may be gone, so their own rules do not apply.
func (t *DataPlane) acceptedFor(namespace string, frontends []loadbalancer.Frontend) map[loadbalancer.Frontend][]netip.Addr {
	networks := map[loadbalancer.Frontend]map[string]networking.Membership{}
	for key := range t.held[namespace].services {
		if s := t.model.services[key]; s != nil {
			for f := range s.frontends {
				networks[f] = s.networks
			}
		}
	}

	hasOwnPolicy := t.model.hasOwnIngressPolicy(namespace)
	out := map[loadbalancer.Frontend][]netip.Addr{}
	for _, f := range frontends {
		if f.Protocol == loadbalancer.UDP {
			continue
		}

		out[f] = nil // only the host
		for _, l := range t.localPods {
			shares := slices.ContainsFunc(l.networks, func(name string) bool { return len(networks[f][name].Names) > 0 })
			if !hasOwnPolicy && l.namespace != namespace && l.isMember() && (shares || !f.Addr.IsValid()) {
				out[f] = append(out[f], l.Addr)
			}
		}
	}
	return out
}

// hasOwnIngressPolicy reports whether a user's NetworkPolicy isolates Pods of a namespace.
func (m *model) hasOwnIngressPolicy(namespace string) bool {
	for key, p := range m.policies {
		if key.Namespace == namespace && p.Spec.Ingress != nil && p.Spec.InProject == "" {
			return true
		}
	}
	return false
}

// SyncRelay returns once the relay has opened and closed its ports to match the table.
func (t *DataPlane) SyncRelay() error {
	if t.cfg.Relay == nil {
		return nil
	}
	return t.cfg.Relay.Sync()
}

// LookUpVisitor returns the IPv6 networks for which the relay has recently used a stand-in address.
func (t *DataPlane) LookUpVisitor(standIn netip.Addr) ([]netip.Prefix, error) {
	if t.cfg.Relay == nil {
		return nil, nil
	}
	return t.cfg.Relay.LookUp(standIn)
}
