package overlay

import (
	"errors"
	"fmt"
	"net/netip"
)

// kind is the method by which packets reach a peer.
type kind string

const (
	direct    kind = "direct"
	vxlan     kind = "vxlan"
	wireguard kind = "wireguard"
)

// Metrics of the overlay's routes. Manually added routes have metric 0 by default. Neither of these
// metrics is 0, so the overlay never replaces such a route.
const (
	routeMetric       = 74
	unreachableMetric = 65535 // for unreachable routes, so that any other route wins
)

// peerPath describes how packets reach one peer.
type peerPath struct {
	kind kind
	via  netip.Addr // next hop, or the peer's address for tunnels
	link string
}

func (w peerPath) String() string {
	if w.kind == "" {
		return ""
	}
	return w.via.String() + " dev " + w.link
}

// routeKey identifies an IPv4 route in the kernel's main table.
type routeKey struct {
	dst    netip.Prefix
	metric int
}

// route is one of the overlay's routes. It refers to its link by name, not index, so that it can be
// compared before the link exists.
type route struct {
	routeKey
	unreachable bool       // if set, via, link and src are empty
	via         netip.Addr // invalid for a link-scope route
	link        string
	src         netip.Addr // source for local processes; if invalid, the kernel chooses
	onlink      bool       // via needs no route of its own
}

func (r route) String() string {
	s := "route " + r.dst.String()
	if r.unreachable {
		return s + " unreachable"
	}
	if r.via.IsValid() {
		s += " via " + r.via.String()
	}
	s += " dev " + r.link
	if r.src.IsValid() {
		s += " src " + r.src.String()
	}
	return s
}

// mac is an Ethernet address.
type mac [6]byte

// vtep returns a node's MAC address inside the tunnel. It is derived from the node's tunnel IP
// address, so it need not be distributed.
func vtep(a netip.Addr) mac {
	b := a.As4()
	return mac{0x02, 0x73, b[0], b[1], b[2], b[3]}
}

// tunnel describes the VXLAN link. Its entries are static; learning is off.
type tunnel struct {
	network uint32
	port    uint16
	local   netip.Addr
	mac     mac
	mtu     int
}

// address is one of the overlay's addresses on a link.
type address struct {
	link string
	addr netip.Addr
}

// plan is the desired kernel state, with the resulting path to each peer.
type plan struct {
	tunnel    *tunnel   // nil if there is no such link
	wg        *wgDevice // nil if there is no such link
	sysctls   []sysctl
	addresses map[address]bool
	routes    map[routeKey]route
	neighbors map[netip.Addr]mac // on the VXLAN link
	forwards  map[mac]netip.Addr // on the VXLAN link: tunnel MAC to node address
	marked    marked
	paths     map[string]peerPath
	link      string // underlay interface
	mtu       int
	errs      []error // peers that cannot be configured
}

// underlay is the host's network state that makePlan depends on: the next hop to each peer, and the
// link with this node's address.
type underlay struct {
	link           string
	local          netip.Addr // source address: Self.Addr, or the private address behind NAT
	mtu            int
	hops           []hop // in the order of Peers
	servicesRouted bool  // another program's route covers the Services range
}

// hop is the next hop to a peer's node address.
type hop struct {
	link    string
	gateway netip.Addr // invalid if there is none
	onlink  bool       // the peer is in a subnet of the link
	err     error      // there is no route
}

// makePlan computes the desired state for c on the given underlay. It is a pure function.
func makePlan(c *Config, u underlay) plan {
	p := plan{
		sysctls:   []sysctl{{"ipv4/ip_forward", "1"}},
		addresses: map[address]bool{},
		routes:    make(map[routeKey]route, len(c.Peers)+4),
		neighbors: map[netip.Addr]mac{},
		forwards:  map[mac]netip.Addr{},
		paths:     make(map[string]peerPath, len(c.Peers)),
		marked:    markedForRelay(),
		link:      u.link,
		mtu:       u.mtu,
	}
	if u.local != c.Self.Addr {
		// This node is behind NAT. Its Pods and programs use the advertised address too, and many
		// NAT gateways do not support hairpinning, so add the address to lo.
		p.addresses[address{loopback, c.Self.Addr}] = true
	}
	for _, addr := range append([]netip.Addr{c.Resolver, c.Router}, c.Local...) {
		if addr.Is4() {
			p.addresses[address{loopback, addr}] = true
		}
	}
	p.addUnreachable(c.Pods)
	for _, b := range c.Self.Blocks {
		p.addUnreachable(b.Masked())
	}
	if c.Services.IsValid() && !u.servicesRouted {
		p.add(route{routeKey: routeKey{c.Services, routeMetric}, link: u.link, src: u.local})
	}
	tunneled := false
	if c.Encrypt {
		c.planWireGuard(&p, u)
	} else {
		tunneled = c.planTunnel(&p, u)
	}
	blocks, errs := resolveBlocks(c)
	p.errs = append(p.errs, errs...)
	for i, peer := range c.Peers {
		if err := p.addPeer(c, peer, blocks[i], u.hops[i], u.local); err != nil {
			p.errs = append(p.errs, fmt.Errorf("peer %s: %w", peer.Name, err))
		}
		tunneled = tunneled || p.paths[peer.Name].kind == vxlan
	}
	if tunneled {
		p.mtu -= vxlanOverhead
	}
	return p
}

// planTunnel plans the VXLAN link even if no peer needs it yet. A peer that is on-link from here
// may not see this node as on-link, and would then send through the tunnel. planTunnel reports
// whether all traffic uses the tunnel.
func (c *Config) planTunnel(p *plan, u underlay) bool {
	if c.Mode == Direct || len(c.Self.Blocks) == 0 {
		return false
	}
	self := c.Self.Blocks[0].Masked().Addr()
	p.tunnel = &tunnel{network: c.Network, port: c.Port, local: u.local, mac: vtep(self), mtu: u.mtu - vxlanOverhead}
	p.addresses[address{VXLANLink, self}] = true
	p.hardenLink(VXLANLink)
	return c.Mode == Tunnel
}

// hardenLink plans the sysctls of a tunnel link. Reverse path filtering is loose, because packets
// may arrive through the tunnel before this node has switched its return route to the tunnel.
func (p *plan) hardenLink(link string) {
	p.sysctls = append(p.sysctls,
		sysctl{"ipv4/conf/" + link + "/rp_filter", "2"},
		sysctl{"ipv4/conf/" + link + "/accept_redirects", "0"},
		sysctl{"ipv4/conf/" + link + "/send_redirects", "0"},
		sysctl{"ipv6/conf/" + link + "/disable_ipv6", "1"},
	)
}

func (p *plan) add(r route) { p.routes[r.routeKey] = r }

// addUnreachable makes packets to unassigned addresses in dst fail immediately, instead of looping
// or leaving by the default route.
func (p *plan) addUnreachable(dst netip.Prefix) {
	p.add(route{routeKey: routeKey{dst, unreachableMetric}, unreachable: true})
}

// addPeer plans the path to one peer.
func (p *plan) addPeer(c *Config, peer Peer, blocks []netip.Prefix, h hop, local netip.Addr) error {
	switch _, duplicate := p.paths[peer.Name]; {
	case duplicate:
		return errors.New("duplicate name")
	case !peer.Addr.Is4():
		return fmt.Errorf("address %s is not IPv4", peer.Addr)
	case peer.Addr == c.Self.Addr:
		return fmt.Errorf("address %s is the same as this node's", peer.Addr)
	case c.Pods.Contains(peer.Addr):
		return fmt.Errorf("address %s is in the Pod range", peer.Addr)
	case len(blocks) == 0:
		return nil // no Pods, so no routes
	}
	switch {
	case c.Encrypt:
		return p.addWireGuardPeer(c, peer, blocks)
	case peer.Key != (key{}):
		return errors.New("it encrypts Pod traffic but this node does not; start this node's agent with --encrypt-pods")
	}
	if peer.Probe.IsValid() && p.tunnel != nil && peer.Blocks[0].Masked() == blocks[0] {
		p.routeThroughTunnel(c, peer, netip.PrefixFrom(peer.Probe, peer.Probe.BitLen()))
	}
	if c.Mode == Direct || c.Mode == Auto && h.onlink && !peer.Tunnel {
		return p.addDirectPeer(peer, blocks, h, local)
	}
	return p.addTunnelPeer(c, peer, blocks)
}

func (p *plan) addDirectPeer(peer Peer, blocks []netip.Prefix, h hop, local netip.Addr) error {
	if h.err != nil {
		return h.err
	}
	w := peerPath{direct, h.gateway, h.link}
	if !w.via.IsValid() {
		w.via = peer.Addr
	}
	p.paths[peer.Name] = w
	for _, b := range blocks {
		p.add(route{
			routeKey: routeKey{b, routeMetric},
			via:      w.via, link: w.link, src: local, onlink: !h.gateway.IsValid() && !h.onlink,
		})
	}
	return nil
}

func (p *plan) addTunnelPeer(c *Config, peer Peer, blocks []netip.Prefix) error {
	if p.tunnel == nil {
		return errors.New("not on-link, and this node has no Pod block to use as its tunnel address")
	}
	if first := peer.Blocks[0].Masked(); first != blocks[0] {
		return fmt.Errorf("its first block %s, which provides its tunnel address, is invalid or belongs to another node", first)
	}
	p.paths[peer.Name] = peerPath{vxlan, peer.Addr, VXLANLink}
	p.routeThroughTunnel(c, peer, blocks...)
	return nil
}

// routeThroughTunnel plans routes to the peer's end of the VXLAN tunnel.
func (p *plan) routeThroughTunnel(c *Config, peer Peer, blocks ...netip.Prefix) {
	remote := peer.Blocks[0].Masked().Addr()
	p.neighbors[remote] = vtep(remote)
	p.forwards[vtep(remote)] = peer.Addr
	for _, b := range blocks {
		p.add(route{
			routeKey: routeKey{b, routeMetric},
			via:      remote, link: VXLANLink, src: c.Self.Blocks[0].Masked().Addr(), onlink: true,
		})
	}
}
