package lab

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	bridge = "br0"
	uplink = "eth0" // a node's end of its veth pair; the bridge's end is named after the node
)

// gateway is the bridge's address. The bridge does not route packets to other networks. The default
// route exists only so that a node selects source addresses as a real host does.
var gateway = net.IPv4(10, 213, 0, 254)

func mask() net.IPMask { return net.CIDRMask(24, 32) }

// openNetlink returns a netlink handle for a pinned namespace.
func openNetlink(name string) (*netlink.Handle, netns.NsHandle, error) {
	ns, err := netns.GetFromPath(netnsPath(name))
	if err != nil {
		return nil, ns, fmt.Errorf("open network namespace %s: %w", name, err)
	}
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		_ = ns.Close()
		return nil, ns, fmt.Errorf("open netlink in namespace %s: %w", name, err)
	}
	return h, ns, nil
}

func withNetlink(name string, do func(h *netlink.Handle, ns netns.NsHandle) error) error {
	h, ns, err := openNetlink(name)
	if err != nil {
		return err
	}
	defer func() { h.Close(); _ = ns.Close() }()
	return do(h, ns)
}

// ensureNetwork creates any missing parts of the lab's network. It is idempotent, and also
// reconnects killed nodes.
func (l *Lab) ensureNetwork() error {
	if err := pinNamespace(l.switchName()); err != nil {
		return err
	}
	if err := withNetlink(l.switchName(), setBridge); err != nil {
		return fmt.Errorf("set up the switch: %w", err)
	}
	if l.NAT {
		if err := l.enableRouting(); err != nil {
			return err
		}
	}
	for _, n := range l.Nodes {
		if err := l.plug(n); err != nil {
			return err
		}
	}
	return nil
}

func setBridge(h *netlink.Handle, _ netns.NsHandle) error {
	br := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: bridge}}
	if err := h.LinkAdd(br); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add bridge: %w", err)
	}
	link, err := h.LinkByName(bridge)
	if err != nil {
		return err
	}
	if err := h.AddrReplace(link, &netlink.Addr{IPNet: &net.IPNet{IP: gateway, Mask: mask()}}); err != nil {
		return fmt.Errorf("set bridge address: %w", err)
	}
	return setLinksUp(h, bridge, "lo")
}

func setLinksUp(h *netlink.Handle, names ...string) error {
	for _, name := range names {
		link, err := h.LinkByName(name)
		if err != nil {
			return fmt.Errorf("find link %s: %w", name, err)
		}
		if err := h.LinkSetUp(link); err != nil {
			return fmt.Errorf("set link %s up: %w", name, err)
		}
	}
	return nil
}

// plug creates n's namespace and veth pair if necessary, and brings both ends up.
func (l *Lab) plug(n *node) error {
	if err := pinNamespace(l.namespace(n)); err != nil {
		return err
	}
	err := withNetlink(l.namespace(n), func(inner *netlink.Handle, ns netns.NsHandle) error {
		err := withNetlink(l.switchName(), func(outer *netlink.Handle, _ netns.NsHandle) error {
			return ensureVeth(outer, inner, ns, n.Name)
		})
		if err != nil {
			return err
		}
		return configureAddress(inner, n)
	})
	if err != nil {
		return fmt.Errorf("connect node %s: %w", n.Name, err)
	}
	return nil
}

func ensureVeth(outer, inner *netlink.Handle, ns netns.NsHandle, name string) error {
	br, err := outer.LinkByName(bridge)
	if err != nil {
		return fmt.Errorf("find bridge: %w", err)
	}
	if _, err := inner.LinkByName(uplink); err != nil {
		veth := netlink.NewVeth(netlink.LinkAttrs{Name: name, MasterIndex: br.Attrs().Index})
		veth.PeerName = uplink
		veth.PeerNamespace = netlink.NsFd(ns)
		if err := outer.LinkAdd(veth); err != nil {
			return fmt.Errorf("add link: %w", err)
		}
	}
	return setLinksUp(outer, name)
}

func configureAddress(h *netlink.Handle, n *node) error {
	if err := setLinksUp(h, "lo", uplink); err != nil {
		return err
	}
	link, err := h.LinkByName(uplink)
	if err != nil {
		return err
	}
	addr := &netlink.Addr{IPNet: &net.IPNet{IP: n.addr().AsSlice(), Mask: mask()}}
	if err := h.AddrReplace(link, addr); err != nil {
		return fmt.Errorf("set address: %w", err)
	}
	if err := h.RouteReplace(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: gateway}); err != nil {
		return fmt.Errorf("set default route: %w", err)
	}
	return nil
}

// unplug brings n's veth pair down. It starts with the switch's end, so that no further packet from
// the node is delivered.
func (l *Lab) unplug(n *node) error {
	for _, end := range []struct{ ns, link string }{{l.switchName(), n.Name}, {l.namespace(n), uplink}} {
		err := withNetlink(end.ns, func(h *netlink.Handle, _ netns.NsHandle) error {
			link, err := h.LinkByName(end.link)
			if err != nil {
				return fmt.Errorf("find link %s: %w", end.link, err)
			}
			return h.LinkSetDown(link)
		})
		if err != nil {
			return fmt.Errorf("disconnect node %s: %w", n.Name, err)
		}
	}
	return nil
}

// plugged reports whether both ends of n's veth pair are up.
func (l *Lab) plugged(n *node) bool {
	up := true
	for _, end := range []struct{ ns, link string }{{l.switchName(), n.Name}, {l.namespace(n), uplink}} {
		err := withNetlink(end.ns, func(h *netlink.Handle, _ netns.NsHandle) error {
			link, err := h.LinkByName(end.link)
			up = up && err == nil && link.Attrs().Flags&net.FlagUp != 0
			return err
		})
		up = up && err == nil
	}
	return up
}

// setDelay applies n.Delay to both directions of n's link. It fails if the kernel has no netem.
func (l *Lab) setDelay(n *node) error {
	for _, end := range []struct{ ns, link string }{{l.switchName(), n.Name}, {l.namespace(n), uplink}} {
		err := withNetlink(end.ns, func(h *netlink.Handle, _ netns.NsHandle) error {
			link, err := h.LinkByName(end.link)
			if err != nil {
				return fmt.Errorf("find link %s: %w", end.link, err)
			}
			attrs := netlink.QdiscAttrs{LinkIndex: link.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT}
			if n.Delay == 0 {
				err := h.QdiscDel(&netlink.GenericQdisc{QdiscAttrs: attrs, QdiscType: "netem"})
				if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL) {
					return nil // no delay was set
				}
				return err
			}
			return h.QdiscReplace(netlink.NewNetem(attrs, netlink.NetemQdiscAttrs{Latency: uint32(n.Delay.Microseconds())}))
		})
		if err != nil {
			return fmt.Errorf("delay packets of node %s: %w", n.Name, err)
		}
	}
	return nil
}
