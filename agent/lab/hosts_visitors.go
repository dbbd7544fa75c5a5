package lab

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// A lab with visitors has three more network namespaces, and its public network has IPv6:
//
//	neighbor ─┬─ router ─── visitor
//	h1, h2, … ┘
//
// The neighbor has a private IPv4 address on the hosts' link. The hosts have only a route to that
// range, so they remain public servers, whose cluster encrypts its traffic.
const (
	neighborName = "neighbor"
	routerName   = "router"
	visitorName  = "visitor"

	neighborNumber = 100
	visitorNumber  = 7
)

// neighborNetwork shares its bridge with the public network.
func neighborNetwork() hostNetwork {
	n := publicNetwork()
	n.prefix = [3]byte{192, 168, 77}
	return n
}

// visitorNetwork returns the network behind the router. Some libraries count the documentation ranges
// as private, so it uses the former range of 6to4 relays, which is public but belongs to no host.
func visitorNetwork() hostNetwork { return hostNetwork{"br2", "eth2", [3]byte{192, 88, 99}} }

// addr6 returns an IPv6 address that reads like the IPv4 address, such as 2001:db8:113::254.
func (n hostNetwork) addr6(number int) netip.Addr {
	subnet := n.prefix[2]
	if n.bridge == publicNetwork().bridge {
		subnet = publicNetwork().prefix[2]
	}
	return netip.MustParseAddr(fmt.Sprintf("2001:db8:%d::%d", subnet, number))
}

func (l *Lab) machineName(machine string) string { return "skein-" + l.Name + "-" + machine }

// ensureVisitors creates the neighbor, the router and the visitor.
func (l *Lab) ensureVisitors() error {
	public := publicNetwork()
	for _, m := range []struct {
		name    string
		network hostNetwork
		number  int
		routes  []netlink.Route
	}{
		{routerName, public, routerNumber, []netlink.Route{linkRoute(neighborNetwork())}},
		{routerName, visitorNetwork(), routerNumber, nil},
		{neighborName, neighborNetwork(), neighborNumber, []netlink.Route{linkRoute(public)}},
		{visitorName, visitorNetwork(), visitorNumber, defaultRoutes(visitorNetwork())},
	} {
		namespace := l.machineName(m.name)
		if err := pinNamespace(namespace); err != nil {
			return err
		}
		if err := l.connect(namespace, m.network, m.number); err != nil {
			return err
		}
		if err := addIPv6AndRoutes(namespace, m.network, m.number, m.routes); err != nil {
			return err
		}
	}

	return inNamespace(l.machineName(routerName), func() error {
		return errors.Join(
			os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0),
			os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0),
		)
	})
}

// admitVisitors gives a connected host its IPv6 address, and routes to the neighbor and the visitor.
func (l *Lab) admitVisitors(h *node) error {
	routes := append(defaultRoutes(publicNetwork()), linkRoute(neighborNetwork()))
	return addIPv6AndRoutes(l.namespace(h), publicNetwork(), h.number(), routes)
}

func linkRoute(to hostNetwork) netlink.Route {
	return netlink.Route{Dst: &net.IPNet{IP: to.addr(0).AsSlice(), Mask: mask()}, Scope: netlink.SCOPE_LINK}
}

func defaultRoutes(n hostNetwork) []netlink.Route {
	return []netlink.Route{{Gw: n.addr(routerNumber).AsSlice()}, {Gw: n.addr6(routerNumber).AsSlice()}}
}

// addIPv6AndRoutes completes a link that connect has created.
func addIPv6AndRoutes(namespace string, n hostNetwork, number int, routes []netlink.Route) error {
	err := withNetlink(namespace, func(h *netlink.Handle, _ netns.NsHandle) error {
		link, err := h.LinkByName(n.link)
		if err != nil {
			return err
		}

		prefix := &net.IPNet{IP: n.addr6(number).AsSlice(), Mask: net.CIDRMask(64, 128)}
		if err := h.AddrReplace(link, &netlink.Addr{IPNet: prefix, Flags: unix.IFA_F_NODAD}); err != nil {
			return fmt.Errorf("add address %s: %w", prefix, err)
		}

		for _, route := range routes {
			route.LinkIndex = link.Attrs().Index
			if err := h.RouteReplace(&route); err != nil {
				return fmt.Errorf("add route %s: %w", route, err)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("configure %s: %w", namespace, err)
	}
	return nil
}
