package overlay

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// perform applies one step.
func (f *Fabric) perform(s step) error {
	switch s.action {
	case createVXLAN:
		return f.createVXLAN(s.tunnel)
	case setSysctl:
		return f.writeSysctl(s.sysctl)
	case addRoute, dropRoute:
		return f.performRoute(s)
	case createWireGuard:
		return f.createWireGuard(s.wg)
	case addPeer, dropPeer:
		return f.performPeer(s)
	case deleteLink:
		if s.link == WireGuardLink {
			return f.deleteWireGuard()
		}
	}
	name := s.link
	switch s.action {
	case addAddress, dropAddress:
		name = s.address.link
	case addForward, dropForward, addNeighbor, dropNeighbor:
		name = VXLANLink
	}
	index, err := f.index(name)
	if err != nil {
		return err
	}
	link := &netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Name: name, Index: index}}
	switch s.action {
	case updateVXLAN:
		return errors.Join(f.h.LinkSetHardwareAddr(link, s.tunnel.mac[:]), f.h.LinkSetMTU(link, s.tunnel.mtu))
	case updateWireGuard:
		return errors.Join(f.setKeyAndPort(s.wg), f.h.LinkSetMTU(link, s.wg.mtu))
	case setLinkUp:
		if name == WireGuardLink {
			return f.bringUpWireGuard(link)
		}
		return f.h.LinkSetUp(link)
	case deleteLink:
		delete(f.indexes, name)
		return f.h.LinkDel(link)
	case addAddress, dropAddress:
		return f.performAddress(s, link)
	case addForward:
		return f.h.NeighSet(forward(s, index))
	case dropForward:
		return ignoreNotFound(f.h.NeighDel(forward(s, index)))
	case addNeighbor:
		return f.h.NeighSet(neighbor(s, index))
	case dropNeighbor:
		return ignoreNotFound(f.h.NeighDel(neighbor(s, index)))
	}
	panic(fmt.Sprintf("unknown step %d", s.action))
}

// ignoreNotFound returns nil if err means that the entry to delete does not exist.
func ignoreNotFound(err error) error {
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EADDRNOTAVAIL) {
		return nil
	}
	return err
}

// index returns a link's index, which is cached for the duration of one Set.
func (f *Fabric) index(name string) (int, error) {
	if i, ok := f.indexes[name]; ok {
		return i, nil
	}
	if name == "" {
		return 0, errors.New("no link")
	}
	link, err := f.h.LinkByName(name)
	if err != nil {
		return 0, fmt.Errorf("find link %s: %w", name, err)
	}
	f.indexes[name] = link.Attrs().Index
	return f.indexes[name], nil
}

// createVXLAN creates the VXLAN link, replacing any existing one.
func (f *Fabric) createVXLAN(t *tunnel) error {
	delete(f.indexes, VXLANLink)
	switch link, err := f.h.LinkByName(VXLANLink); {
	case isLinkNotFound(err):
	case err != nil:
		return err
	default:
		if err := f.h.LinkDel(link); err != nil && !isLinkNotFound(err) {
			return fmt.Errorf("delete existing link: %w", err)
		}
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = VXLANLink
	attrs.MTU = t.mtu
	attrs.HardwareAddr = net.HardwareAddr(t.mac[:])
	return f.h.LinkAdd(&netlink.Vxlan{
		LinkAttrs: attrs, VxlanId: int(t.network), Port: int(t.port), SrcAddr: t.local.AsSlice(),
	})
}

func (f *Fabric) performAddress(s step, link netlink.Link) error {
	a := &netlink.Addr{IPNet: &net.IPNet{IP: s.address.addr.AsSlice(), Mask: net.CIDRMask(s.address.addr.BitLen(), s.address.addr.BitLen())}}
	if s.address.link == loopback {
		// Use host scope, so that the kernel does not pick the address as the source of outgoing
		// packets.
		a.Scope = unix.RT_SCOPE_HOST
		a.Label = loopbackLabel
	}
	if s.action == addAddress {
		return f.h.AddrReplace(link, a)
	}
	return ignoreNotFound(f.h.AddrDel(link, a))
}

// forward returns the forwarding entry that maps a peer's tunnel MAC address to its node address.
func forward(s step, link int) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: link, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT,
		IP: s.addr.AsSlice(), HardwareAddr: s.mac[:],
	}
}

// neighbor returns the neighbor entry that maps a peer's tunnel IP address to its MAC address.
func neighbor(s step, link int) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: link, Family: netlink.FAMILY_V4, State: netlink.NUD_PERMANENT, Type: unix.RTN_UNICAST,
		IP: s.addr.AsSlice(), HardwareAddr: s.mac[:],
	}
}

func (f *Fabric) performRoute(s step) error {
	if s.foreign && s.action == addRoute {
		return errors.New("skipped") // the step's description gives the reason
	}
	r := &netlink.Route{
		Family: netlink.FAMILY_V4, Table: unix.RT_TABLE_MAIN, Protocol: Protocol,
		Dst: ipNet(s.route.dst), Priority: s.route.metric,
	}
	if s.action == dropRoute {
		r.Scope = netlink.SCOPE_NOWHERE // matches any scope
	}
	index, err := f.index(s.route.link)
	switch {
	case s.action == dropRoute && err != nil: // its link is unknown
		return ignoreNotFound(f.h.RouteDel(r))
	case s.action == dropRoute:
		r.LinkIndex = index
		r.Gw = s.route.via.AsSlice()
		return ignoreNotFound(f.h.RouteDel(r))
	case s.route.unreachable:
		r.Type = unix.RTN_UNREACHABLE
		return f.h.RouteReplace(r)
	case err != nil:
		return err
	}
	r.Type = unix.RTN_UNICAST
	r.LinkIndex = index
	r.Gw = s.route.via.AsSlice()
	r.Src = s.route.src.AsSlice()
	if !s.route.via.IsValid() {
		r.Scope = unix.RT_SCOPE_LINK
	}
	if s.route.onlink {
		r.Flags = unix.RTNH_F_ONLINK
	}
	return f.h.RouteReplace(r)
}
