package lab

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Last bytes of the addresses on the public network that do not belong to hosts.
const (
	workstationNumber = 250
	routerNumber      = 254
)

// hostNetwork is a /24 network on one bridge of the switch.
type hostNetwork struct {
	bridge, link string
	prefix       [3]byte
}

// publicNetwork returns the network that has the workstation. Its range is for documentation.
func publicNetwork() hostNetwork { return hostNetwork{"br0", "eth0", [3]byte{203, 0, 113}} }

func (l *Lab) hostNetworks() []hostNetwork {
	if l.Hosts.Private {
		return []hostNetwork{publicNetwork(), {"br1", "eth1", [3]byte{10, 213, 0}}}
	}
	return []hostNetwork{publicNetwork()}
}

func (n hostNetwork) addr(number int) netip.Addr {
	return netip.AddrFrom4([4]byte{n.prefix[0], n.prefix[1], n.prefix[2], byte(number)})
}

// port returns the name of the switch's end of a link.
func (n hostNetwork) port(number int) string { return fmt.Sprintf("%s-%d", n.bridge, number) }

// ensureHostNetwork creates the switch and connects the workstation to it.
func (l *Lab) ensureHostNetwork() error {
	if err := errors.Join(pinNamespace(l.switchName()), pinNamespace(l.workstationName())); err != nil {
		return err
	}
	networks := l.hostNetworks()
	if l.Hosts.Visitors {
		networks = append(networks, visitorNetwork())
	}
	err := withNetlink(l.switchName(), func(h *netlink.Handle, _ netns.NsHandle) error {
		for _, n := range networks {
			if err := h.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: n.bridge}}); err != nil && !errors.Is(err, unix.EEXIST) {
				return fmt.Errorf("add bridge: %w", err)
			}
			if err := setLinksUp(h, n.bridge); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("set up the switch: %w", err)
	}
	if l.Hosts.Visitors {
		if err := l.ensureVisitors(); err != nil {
			return err
		}
	}
	return l.connect(l.workstationName(), publicNetwork(), workstationNumber)
}

// connectHost creates h's network namespace and its links. The default route leads nowhere, unless
// the lab has visitors.
func (l *Lab) connectHost(h *node) error {
	if err := pinNamespace(l.namespace(h)); err != nil {
		return err
	}
	for _, n := range l.hostNetworks() {
		if err := l.connect(l.namespace(h), n, h.number()); err != nil {
			return err
		}
	}
	if l.Hosts.Visitors {
		return l.admitVisitors(h)
	}
	return withNetlink(l.namespace(h), func(inner *netlink.Handle, _ netns.NsHandle) error {
		return inner.RouteReplace(&netlink.Route{Gw: publicNetwork().addr(routerNumber).AsSlice()})
	})
}

// connect links a namespace to a network. The link has the same hardware address at every boot, so
// that its neighbors' caches stay valid.
func (l *Lab) connect(namespace string, n hostNetwork, number int) error {
	ip := n.addr(number).AsSlice()
	err := withNetlink(namespace, func(inner *netlink.Handle, ns netns.NsHandle) error {
		err := withNetlink(l.switchName(), func(outer *netlink.Handle, _ netns.NsHandle) error {
			br, err := outer.LinkByName(n.bridge)
			if err != nil {
				return fmt.Errorf("find bridge: %w", err)
			}
			veth := netlink.NewVeth(netlink.LinkAttrs{Name: n.port(number), MasterIndex: br.Attrs().Index})
			veth.PeerName = n.link
			veth.PeerNamespace = netlink.NsFd(ns)
			veth.PeerHardwareAddr = append([]byte{2, 0}, ip...)
			if err := outer.LinkAdd(veth); err != nil && !errors.Is(err, unix.EEXIST) {
				return fmt.Errorf("add link: %w", err)
			}
			return setLinksUp(outer, n.port(number))
		})
		if err != nil {
			return err
		}
		link, err := inner.LinkByName(n.link)
		if err != nil {
			return err
		}
		return errors.Join(inner.AddrReplace(link, &netlink.Addr{IPNet: &net.IPNet{IP: ip, Mask: mask()}}), setLinksUp(inner, "lo", n.link))
	})
	if err != nil {
		return fmt.Errorf("connect %s: %w", namespace, err)
	}
	return nil
}

// disconnectHost deletes h's links.
func (l *Lab) disconnectHost(h *node) error {
	return withNetlink(l.switchName(), func(outer *netlink.Handle, _ netns.NsHandle) error {
		for _, n := range l.hostNetworks() {
			link, err := outer.LinkByName(n.port(h.number()))
			if errors.As(err, new(netlink.LinkNotFoundError)) {
				continue
			}
			if err == nil {
				err = outer.LinkDel(link)
			}
			if err != nil {
				return fmt.Errorf("disconnect host %s: %w", h.Name, err)
			}
		}
		return nil
	})
}
