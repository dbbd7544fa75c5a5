package floating

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// Subnets returns this host's IPv4 addresses with their prefix lengths. It omits loopback addresses
// and /32 addresses, which include the floating ones.
func (m *Host) Subnets() ([]netip.Prefix, error) {
	all, err := m.h.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var out []netip.Prefix
	for i := range all {
		addr, ok := netip.AddrFromSlice(all[i].IP.To4())
		if bits, _ := all[i].Mask.Size(); ok && bits < 32 && !addr.IsLoopback() {
			out = append(out, netip.PrefixFrom(addr, bits))
		}
	}
	return out, nil
}

// Gateways returns the next hops of the main IPv4 routing table. Routes to destinations inside the
// prefix ignore are skipped. The result may contain duplicates.
func (m *Host) Gateways(ignore netip.Prefix) ([]netip.Addr, error) {
	routes, err := m.h.RouteList(nil, netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	var out []netip.Addr
	add := func(ip net.IP) {
		if addr, ok := netip.AddrFromSlice(ip.To4()); ok {
			out = append(out, addr)
		}
	}
	for i := range routes {
		if dst := routes[i].Dst; dst != nil {
			if addr, _ := netip.AddrFromSlice(dst.IP.To4()); ignore.Contains(addr) {
				continue
			}
		}
		add(routes[i].Gw)
		for _, hop := range routes[i].MultiPath {
			add(hop.Gw)
		}
	}
	return out, nil
}
