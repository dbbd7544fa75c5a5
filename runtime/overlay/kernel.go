package overlay

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// kernelState is the overlay's current state in the kernel, in the same form as a plan.
type kernelState struct {
	tunnel    *tunnel   // nil if there is no such link
	wg        *wgDevice // nil if there is no such link
	down      map[string]bool
	sysctls   map[string]string
	addresses map[address]bool
	routes    map[routeKey]route
	neighbors map[netip.Addr]mac
	forwards  map[mac]netip.Addr
	// foreign holds the keys of other programs' routes that a plan could conflict with.
	foreign map[routeKey]bool
	// extra holds the overlay's routes that have the same key as an entry in routes.
	extra []route
}

// read reads the overlay's state from the kernel, and any other state that is relevant to want.
func (f *Fabric) read(want plan) (kernelState, error) {
	current := kernelState{
		down:      map[string]bool{},
		addresses: map[address]bool{},
		routes:    make(map[routeKey]route, len(want.routes)),
		neighbors: make(map[netip.Addr]mac, len(want.neighbors)),
		forwards:  make(map[mac]netip.Addr, len(want.forwards)),
		foreign:   map[routeKey]bool{},
	}
	var err error
	if current.sysctls, err = f.readSysctls(want.sysctls); err != nil {
		return current, err
	}
	names := map[int]string{}
	for _, name := range []string{loopback, VXLANLink, WireGuardLink} {
		link, err := f.h.LinkByName(name)
		switch {
		case isLinkNotFound(err):
			continue
		case err != nil:
			return current, fmt.Errorf("look up link %s: %w", name, err)
		}
		names[link.Attrs().Index] = name
		current.down[name] = link.Attrs().Flags&net.FlagUp == 0
		if err := f.readLink(&current, want, link); err != nil {
			return current, err
		}
	}
	return current, f.readRoutes(&current, names)
}

// readLink reads the addresses and static entries of an overlay link or of lo.
func (f *Fabric) readLink(current *kernelState, want plan, link netlink.Link) error {
	name := link.Attrs().Name
	addrs, err := f.h.AddrList(link, netlink.FAMILY_V4)
	if err != nil {
		return fmt.Errorf("list addresses of %s: %w", name, err)
	}
	for _, a := range addrs {
		addr := address{name, prefix(a.IPNet).Addr()}
		if name != loopback || a.Label == loopbackLabel || want.addresses[addr] {
			current.addresses[addr] = true
		}
	}
	switch name {
	case VXLANLink:
	case WireGuardLink:
		current.wg, err = f.readWireGuard(link)
		return err
	default:
		return nil
	}
	current.tunnel = tunnelFromLink(link)
	index := link.Attrs().Index
	neighbors, err := f.h.NeighList(index, netlink.FAMILY_V4)
	if err != nil {
		return fmt.Errorf("list neighbors on %s: %w", name, err)
	}
	for _, n := range neighbors {
		if addr, ok := netip.AddrFromSlice(n.IP); ok && n.State&unix.NUD_PERMANENT != 0 && len(n.HardwareAddr) == 6 {
			current.neighbors[addr.Unmap()] = mac(n.HardwareAddr)
		}
	}
	forwards, err := f.h.NeighList(index, unix.AF_BRIDGE)
	if err != nil {
		return fmt.Errorf("list forwarding entries of %s: %w", name, err)
	}
	for _, n := range forwards {
		if addr, ok := netip.AddrFromSlice(n.IP); ok && n.State&unix.NUD_PERMANENT != 0 && len(n.HardwareAddr) == 6 {
			current.forwards[mac(n.HardwareAddr)] = addr.Unmap()
		}
	}
	return nil
}

// tunnelFromLink describes a VXLAN link. For any other link it returns an empty tunnel, so that the
// link matches no plan.
func tunnelFromLink(link netlink.Link) *tunnel {
	v, ok := link.(*netlink.Vxlan)
	if !ok || v.Learning || v.FlowBased || v.VtepDevIndex != 0 || v.Group != nil || len(v.HardwareAddr) != 6 {
		return &tunnel{}
	}
	local, _ := netip.AddrFromSlice(v.SrcAddr)
	return &tunnel{
		network: uint32(v.VxlanId), port: uint16(v.Port),
		local: local.Unmap(), mac: mac(v.HardwareAddr), mtu: v.MTU,
	}
}

// readRoutes reads the overlay's routes from the main table, and the keys of all other routes.
func (f *Fabric) readRoutes(current *kernelState, names map[int]string) error {
	all, err := f.table()
	if err != nil {
		return err
	}
	for _, r := range all {
		key := routeKey{prefix(r.Dst), r.Priority}
		if r.Protocol != Protocol {
			current.foreign[key] = key.metric != 0
			continue
		}
		got := f.convertRoute(r, names)
		if _, duplicate := current.routes[key]; duplicate {
			current.extra = append(current.extra, got)
		} else {
			current.routes[key] = got
		}
	}
	return nil
}

// table returns the whole main table. It does not stream, because no other request can be made
// while a dump is in progress.
func (f *Fabric) table() ([]netlink.Route, error) {
	all, err := f.h.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{}, 0)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return all, nil
}

// convertRoute converts a kernel route. A route with attributes that the overlay never sets will
// match no planned route.
func (f *Fabric) convertRoute(r netlink.Route, names map[int]string) route {
	out := route{routeKey: routeKey{prefix(r.Dst), r.Priority}, unreachable: r.Type == unix.RTN_UNREACHABLE}
	if out.unreachable {
		return out
	}
	link, err := f.name(names, r.LinkIndex)
	if err != nil {
		link = "#" + strconv.Itoa(r.LinkIndex)
	}
	out.link = link
	out.onlink = r.Flags&unix.RTNH_F_ONLINK != 0
	if via, ok := netip.AddrFromSlice(r.Gw); ok {
		out.via = via.Unmap()
	}
	if src, ok := netip.AddrFromSlice(r.Src); ok {
		out.src = src.Unmap()
	}
	if r.Type != unix.RTN_UNICAST || len(r.MultiPath) > 0 {
		out.link = "?"
	}
	return out
}

// isRouted reports whether another program's route covers all of dst.
func (f *Fabric) isRouted(dst netip.Prefix) (bool, error) {
	all, err := f.table()
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(all, func(r netlink.Route) bool {
		return r.Protocol != Protocol && r.Type == unix.RTN_UNICAST && within(dst, prefix(r.Dst))
	}), nil
}
