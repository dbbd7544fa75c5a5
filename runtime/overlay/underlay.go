package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// ethernetMTU is the MTU that is assumed while the node has no uplink.
const ethernetMTU = 1500

// readUnderlay determines this node's uplink and the next hop to each peer.
func (f *Fabric) readUnderlay(c *Config) (underlay, error) {
	addrs, err := f.h.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return underlay{}, fmt.Errorf("list addresses: %w", err)
	}
	names := map[int]string{}
	nets := map[int][]netip.Prefix{}
	u := underlay{local: c.Self.Addr, hops: make([]hop, len(c.Peers))}
	onLoopback := false // the administrator has added Self.Addr to lo
	for _, a := range addrs {
		p := prefix(a.IPNet)
		link, err := f.name(names, a.LinkIndex)
		onLoopback = onLoopback || link == loopback && p.Addr() == c.Self.Addr && a.Label != loopbackLabel
		if err != nil || link == loopback || strings.HasPrefix(link, linkPrefix) {
			continue // includes links that were just deleted
		}
		nets[a.LinkIndex] = append(nets[a.LinkIndex], p)
		if p.Addr() == c.Self.Addr {
			u.link = link
		}
	}
	switch {
	case u.link != "":
	case onLoopback:
		if u.link, err = f.routedUplink(c); err != nil {
			return u, err
		}
	case onNet(nets, c.Self.Addr):
		// If the advertised address is in a local subnet, it is a configuration error rather than
		// NAT. Adding the address to this node would take it from the host that owns it.
		return u, fmt.Errorf("no interface has the advertised address %s", c.Self.Addr)
	default:
		index, private, err := f.uplink(c, nets)
		if err != nil {
			return u, err
		}
		u.link = names[index]
		u.local = private
	}
	link, err := f.h.LinkByName(u.link)
	if err != nil {
		return u, fmt.Errorf("find link %s: %w", u.link, err)
	}

	u.mtu = link.Attrs().MTU
	if u.link == loopback {
		u.mtu = ethernetMTU // lo's own MTU is too large for a Pod's link
	}
	if c.Services.IsValid() {
		if u.servicesRouted, err = f.isRouted(c.Services); err != nil {
			return u, err
		}
	}
	for i, p := range c.Peers {
		if p.Addr.Is4() && (c.Mode == Direct || c.Mode == Auto && onNet(nets, p.Addr)) {
			u.hops[i] = f.hop(names, nets, p.Addr)
		}
	}
	return u, nil
}

// routedUplink returns the interface through which a node whose address is on lo reaches its peers,
// or else the rest of the network. That interface needs no address of its own. If there are
// several, routedUplink returns the one with the smallest MTU. If there is none, it returns lo.
func (f *Fabric) routedUplink(c *Config) (string, error) {
	routes, err := f.routesByPrecedence()
	if err != nil {
		return "", err
	}
	var indexes []int
	lookUp := func(target netip.Addr) {
		if i := slices.IndexFunc(routes, func(r netlink.Route) bool { return prefix(r.Dst).Contains(target) }); i >= 0 {
			indexes = append(indexes, routes[i].LinkIndex)
			for _, next := range routes[i].MultiPath {
				indexes = append(indexes, next.LinkIndex)
			}
		}
	}
	for _, p := range c.Peers {
		lookUp(p.Addr)
	}
	if len(indexes) == 0 {
		lookUp(c.Self.Addr)
	}
	slices.Sort(indexes)
	name := loopback
	mtu := math.MaxInt
	for _, index := range slices.Compact(indexes) {
		// A multipath route has the index 0, and a link may just have been deleted.
		if link, err := f.h.LinkByIndex(index); err == nil && link.Attrs().MTU < mtu {
			name = link.Attrs().Name
			mtu = link.Attrs().MTU
		}
	}
	return name, nil
}

// routesByPrecedence returns other programs' unicast routes in the main table, in the order in
// which the kernel prefers them.
func (f *Fabric) routesByPrecedence() ([]netlink.Route, error) {
	routes, err := f.table()
	routes = slices.DeleteFunc(routes, func(r netlink.Route) bool { return r.Type != unix.RTN_UNICAST || r.Protocol == Protocol })
	slices.SortStableFunc(routes, func(a, b netlink.Route) int {
		return cmp.Or(prefix(b.Dst).Bits()-prefix(a.Dst).Bits(), a.Priority-b.Priority)
	})
	return routes, err
}

// uplink returns the interface and the source address that a node behind NAT sends from. They are
// taken from the route to the node's own public address, or else from the route to a peer. uplink
// searches the main table, because the kernel's own lookup would find the public address on lo.
func (f *Fabric) uplink(c *Config, nets map[int][]netip.Prefix) (index int, src netip.Addr, err error) {
	routes, err := f.routesByPrecedence()
	if err != nil {
		return 0, src, err
	}
	for _, target := range append([]Peer{c.Self}, c.Peers...) {
		for _, r := range routes {
			if len(r.MultiPath) > 0 {
				r.LinkIndex = r.MultiPath[0].LinkIndex
				r.Gw = r.MultiPath[0].Gw
			}
			own := nets[r.LinkIndex]
			if len(own) == 0 || !prefix(r.Dst).Contains(target.Addr) {
				continue
			}
			if src, ok := netip.AddrFromSlice(r.Src); ok {
				return r.LinkIndex, src.Unmap(), nil
			}
			gateway, _ := netip.AddrFromSlice(r.Gw)
			i := slices.IndexFunc(own, func(p netip.Prefix) bool { return p.Contains(gateway.Unmap()) })
			return r.LinkIndex, own[max(i, 0)].Addr(), nil
		}
	}
	return 0, src, fmt.Errorf("no interface has the advertised address %s, and there is no route to it", c.Self.Addr)
}

// onNet reports whether addr is in a subnet of any link. It is a cheap check that avoids a kernel
// route lookup for other addresses.
func onNet(nets map[int][]netip.Prefix, addr netip.Addr) bool {
	for _, subnets := range nets {
		if inSubnets(subnets, addr) {
			return true
		}
	}
	return false
}

func inSubnets(nets []netip.Prefix, addr netip.Addr) bool {
	for _, n := range nets {
		if n.Contains(addr) && n.Addr() != addr {
			return true
		}
	}
	return false
}

// hop asks the kernel for the next hop to addr.
func (f *Fabric) hop(names map[int]string, nets map[int][]netip.Prefix, addr netip.Addr) hop {
	routes, err := f.h.RouteGet(addr.AsSlice())
	if err != nil {
		return hop{err: fmt.Errorf("look up route to %s: %w", addr, err)}
	}
	if len(routes) != 1 || routes[0].Type != unix.RTN_UNICAST {
		return hop{err: fmt.Errorf("no unicast route to %s", addr)}
	}
	r := routes[0]
	link, err := f.name(names, r.LinkIndex)
	if err != nil {
		return hop{err: fmt.Errorf("find link to %s: %w", addr, err)}
	}
	gateway, _ := netip.AddrFromSlice(r.Gw)
	return hop{link: link, gateway: gateway.Unmap(), onlink: r.Gw == nil && inSubnets(nets[r.LinkIndex], addr)}
}

// name returns the name of the link with the given index, and caches it in names.
func (f *Fabric) name(names map[int]string, index int) (string, error) {
	if n, ok := names[index]; ok {
		return n, nil
	}
	link, err := f.h.LinkByIndex(index)
	if err != nil {
		return "", err
	}
	names[index] = link.Attrs().Name
	return names[index], nil
}

// prefix converts n without masking its host bits. A nil n yields 0.0.0.0/0.
func prefix(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	}
	addr, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr.Unmap(), bits)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// isLinkNotFound reports whether err means that a link does not exist.
func isLinkNotFound(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.As(err, &notFound) || errors.Is(err, unix.ENODEV)
}
