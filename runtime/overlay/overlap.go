package overlay

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/network"
)

// A HostNetwork is a subnet, route or gateway that another program has configured on this host.
type HostNetwork struct {
	Kind   NetworkKind
	Prefix netip.Prefix // for a Subnet, the host's address with the subnet's prefix length
	Link   string       // empty for a multipath route
}

// NetworkKind is the kind of a HostNetwork.
type NetworkKind string

// The kinds of HostNetwork.
const (
	Subnet  NetworkKind = "address"
	Route   NetworkKind = "route"
	Gateway NetworkKind = "gateway"
)

// HostNetworks lists the IPv4 networks of the calling thread's network namespace, from all routing
// tables. It omits skein's own addresses and routes.
func HostNetworks() ([]HostNetwork, error) {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("open netlink: %w", err)
	}
	defer h.Close()
	addrs, err := h.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var routes []netlink.Route
	err = h.RouteListFilteredIter(netlink.FAMILY_V4, &netlink.Route{}, netlink.RT_FILTER_TABLE, func(r netlink.Route) bool {
		// The kernel's routes repeat the addresses.
		if r.Type == unix.RTN_UNICAST && r.Protocol != Protocol && r.Protocol != network.Protocol && r.Protocol != unix.RTPROT_KERNEL {
			routes = append(routes, r)
		}
		return true
	})
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	var out []HostNetwork
	names := map[int]string{0: ""}
	add := func(kind NetworkKind, p netip.Prefix, index int) {
		if _, known := names[index]; !known {
			link, err := h.LinkByIndex(index)
			if err != nil {
				return // the link was just deleted
			}
			names[index] = link.Attrs().Name
		}
		if !strings.HasPrefix(names[index], linkPrefix) {
			out = append(out, HostNetwork{kind, p, names[index]})
		}
	}
	for _, a := range addrs {
		if a.Label != loopbackLabel {
			add(Subnet, prefix(a.IPNet), a.LinkIndex)
		}
	}
	var gateways []netip.Addr
	for _, r := range routes {
		add(Route, prefix(r.Dst), r.LinkIndex)
		if gateway, ok := netip.AddrFromSlice(r.Gw.To4()); ok && !slices.Contains(gateways, gateway) {
			gateways = append(gateways, gateway)
			add(Gateway, netip.PrefixFrom(gateway, gateway.BitLen()), r.LinkIndex)
		}
	}
	return out, nil
}

// ContainerBridges returns the names of the bridges that lead to no other machine: they have no gateway
// among networks, and no other ports than veths. Docker's users can give such a bridge any name.
func ContainerBridges(networks []HostNetwork) ([]string, error) {
	links, err := netlink.LinkList()
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}

	var names []string
	for _, link := range links {
		bridge := link.Attrs()
		hasUplink := slices.ContainsFunc(links, func(port netlink.Link) bool {
			return port.Attrs().MasterIndex == bridge.Index && port.Type() != "veth"
		})
		hasGateway := slices.ContainsFunc(networks, func(n HostNetwork) bool { return n.Kind == Gateway && n.Link == bridge.Name })
		if link.Type() == "bridge" && !hasUplink && !hasGateway {
			names = append(names, bridge.Name)
		}
	}
	return names, nil
}

// Overlaps reports whether the network has hosts in the range p, as far as this host can tell. A
// route that is wider than p does not count: like a default route, it says nothing about p.
func (n HostNetwork) Overlaps(p netip.Prefix) bool {
	return n.Prefix.Overlaps(p) && (n.Kind != Route || n.Prefix.Bits() >= p.Bits())
}

func (n HostNetwork) String() string {
	text := "the " + string(n.Kind) + " " + n.Prefix.String()
	if n.Kind == Gateway {
		text = "the gateway " + n.Prefix.Addr().String()
	}
	if n.Link != "" {
		text += " on " + n.Link
	}
	return text
}
