package network

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Each Pod is connected by a veth pair, and the host routes its packets. There is no bridge, so
// traffic between two Pods on one node passes the same rules as all other traffic, and Pods cannot
// reach each other at layer 2. A Pod has one address and one neighbor, Gateway. All Pods use the
// same Gateway address.
const (
	// LinkPrefix is the name prefix of the host end of every Pod link.
	LinkPrefix  = "sk-p"
	podLinkName = "eth0" // name of the Pod's end
	// Protocol identifies skein's routes in the kernel, for inspection and cleanup.
	Protocol netlink.RouteProtocol = 73
)

// Gateway is the next hop of a Pod's default route. No interface has this address; the Pod has a
// permanent neighbor entry for it.
var Gateway = netip.AddrFrom4([4]byte{169, 254, 1, 1})

// gatewayMAC is the MAC address of the host end of every pair.
var gatewayMAC = net.HardwareAddr{0x02, 0x73, 0x6b, 0, 0, 1}

// podMAC returns the locally administered MAC address of the Pod's end, derived from its IP
// address.
func podMAC(addr netip.Addr) net.HardwareAddr {
	b := addr.As4()
	return net.HardwareAddr{0x06, 0x73, b[0], b[1], b[2], b[3]}
}

// LinkName returns the name of the host end of a Pod's veth pair. It fits the kernel's limit of 15
// bytes.
func LinkName(pod string) string {
	h := fnv.New64a()
	_, _ = h.Write([]byte(pod)) // never fails
	return LinkPrefix + fmt.Sprintf("%011x", h.Sum64()&(1<<44-1))
}

// setupLink gives a pinned network namespace its link, address and default route. It does not
// change a link that is already correct, and re-creates an incomplete veth pair. The link's alias
// is set last, so that a half-configured link is never mistaken for a complete one.
func (p *Namespaces) setupLink(s Spec) error {
	if !s.Address.Is4() {
		return fmt.Errorf("invalid Pod address %s", s.Address)
	}
	host, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	defer host.Close()
	name := LinkName(s.Name)
	alias := linkAlias(s)
	link, err := host.LinkByName(name)
	var notFound netlink.LinkNotFoundError
	switch {
	case errors.As(err, &notFound):
	case err != nil:
		return fmt.Errorf("look up link %s: %w", name, err)
	case link.Attrs().Alias == alias && (isUp(link) || p.bringUp(host, link, s) == nil):
		return errors.Join(p.setMTU(host, link, s), addHostRoute(host, link, s.Address))
	default:
		if err := host.LinkDel(link); err != nil && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("delete incomplete link %s: %w", name, err)
		}
	}
	if link, err = p.createPair(host, s, name); err != nil {
		return err
	}
	if err := addHostRoute(host, link, s.Address); err != nil {
		return err
	}
	if err := host.LinkSetAlias(link, alias); err != nil {
		return fmt.Errorf("set alias of link %s: %w", name, err)
	}
	return nil
}

// linkAlias returns the alias of a fully configured link. The alias identifies the Pod and its
// address.
func linkAlias(s Spec) string {
	return "skein " + s.Name + " " + s.Address.String()
}

// createPair creates the veth pair and configures the Pod's end.
func (p *Namespaces) createPair(host *netlink.Handle, s Spec, name string) (netlink.Link, error) {
	ns, err := netns.GetFromPath(p.Path(s.Name, Net))
	if err != nil {
		return nil, fmt.Errorf("open network namespace of %s: %w", s.Name, err)
	}
	defer func() { _ = ns.Close() }() // closes the descriptor, not the namespace
	veth := netlink.NewVeth(netlink.LinkAttrs{Name: name, MTU: s.MTU, HardwareAddr: gatewayMAC})
	veth.PeerName = podLinkName
	veth.PeerNamespace = netlink.NsFd(ns)
	veth.PeerHardwareAddr = podMAC(s.Address)
	veth.PeerMTU = uint32(s.MTU)
	if err := host.LinkAdd(veth); err != nil {
		return nil, fmt.Errorf("add link %s: %w", name, err)
	}
	if err := hardenLink(name); err != nil {
		return nil, err
	}
	link, err := host.LinkByName(name)
	if err != nil {
		return nil, fmt.Errorf("find link %s: %w", name, err)
	}
	if err := p.withPodEnd(s.Name, func(h *netlink.Handle, end netlink.Link) error { return configurePodEnd(h, end, s.Address) }); err != nil {
		return nil, err
	}
	if err := host.LinkSetARPOff(link); err != nil { // neighbor entries are static, and ARP floods are ignored
		return nil, fmt.Errorf("turn off ARP on %s: %w", name, err)
	}
	if err := host.LinkSetUp(link); err != nil {
		return nil, fmt.Errorf("set link %s up: %w", name, err)
	}
	return link, p.awaitUp(s.Name)
}

// carrierTimeout limits the wait for the kernel to notice that both ends are up. This usually
// happens immediately, but packets that the Pod sends earlier are lost.
const carrierTimeout = 500 * time.Millisecond

func (p *Namespaces) awaitUp(name string) error {
	return p.withPodEnd(name, func(h *netlink.Handle, end netlink.Link) error {
		for deadline := time.Now().Add(carrierTimeout); time.Now().Before(deadline); time.Sleep(200 * time.Microsecond) {
			if end.Attrs().OperState == netlink.OperUp {
				return nil
			}
			var err error
			if end, err = h.LinkByName(podLinkName); err != nil {
				return err
			}
		}
		return nil // the link will come up eventually
	})
}

// bringUp brings both ends of an existing pair up. Unlike re-creating the pair, this preserves the
// Pod's connections.
func (p *Namespaces) bringUp(host *netlink.Handle, link netlink.Link, s Spec) error {
	err := p.withPodEnd(s.Name, func(h *netlink.Handle, end netlink.Link) error { return configurePodEnd(h, end, s.Address) })
	if err != nil {
		return err
	}
	if err := host.LinkSetUp(link); err != nil {
		return err
	}
	return p.awaitUp(s.Name)
}

// hardenLink sets the sysctls that let a Pod use only IPv4 and only its own source address.
func hardenLink(link string) error {
	for path, value := range map[string]string{
		"ipv4/conf/" + link + "/rp_filter":        "1",
		"ipv4/conf/" + link + "/accept_redirects": "0",
		"ipv4/conf/" + link + "/send_redirects":   "0",
		"ipv6/conf/" + link + "/disable_ipv6":     "1",
	} {
		err := os.WriteFile(filepath.Join("/proc/sys/net", path), []byte(value), 0)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // missing on a kernel without IPv6
			return fmt.Errorf("set %s: %w", path, err)
		}
	}
	return nil
}

// withPodEnd calls do with the Pod's end of the pair.
func (p *Namespaces) withPodEnd(name string, do func(*netlink.Handle, netlink.Link) error) error {
	ns, err := netns.GetFromPath(p.Path(name, Net))
	if err != nil {
		return fmt.Errorf("open network namespace of %s: %w", name, err)
	}
	defer func() { _ = ns.Close() }() // closes the descriptor, not the namespace
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	defer h.Close()
	end, err := h.LinkByName(podLinkName)
	if err == nil {
		err = do(h, end)
	}
	if err != nil {
		return fmt.Errorf("set up %s of %s: %w", podLinkName, name, err)
	}
	return nil
}

func configurePodEnd(h *netlink.Handle, link netlink.Link, addr netip.Addr) error {
	if err := h.AddrReplace(link, &netlink.Addr{IPNet: host32(addr)}); err != nil {
		return fmt.Errorf("set address %s: %w", addr, err)
	}
	if err := h.LinkSetUp(link); err != nil {
		return fmt.Errorf("set link up: %w", err)
	}
	err := h.NeighSet(&netlink.Neigh{LinkIndex: link.Attrs().Index, Family: netlink.FAMILY_V4, State: netlink.NUD_PERMANENT, IP: Gateway.AsSlice(), HardwareAddr: gatewayMAC})
	if err != nil {
		return fmt.Errorf("add neighbor entry for the gateway: %w", err)
	}
	err = h.RouteReplace(&netlink.Route{LinkIndex: link.Attrs().Index, Gw: Gateway.AsSlice(), Flags: int(netlink.FLAG_ONLINK), Src: addr.AsSlice()})
	if err != nil {
		return fmt.Errorf("set default route: %w", err)
	}
	return nil
}

// setMTU updates the MTU of both ends if it differs.
func (p *Namespaces) setMTU(host *netlink.Handle, link netlink.Link, s Spec) error {
	if s.MTU == 0 || link.Attrs().MTU == s.MTU {
		return nil
	}
	if err := host.LinkSetMTU(link, s.MTU); err != nil {
		return fmt.Errorf("set MTU of %s: %w", link.Attrs().Name, err)
	}
	return p.withPodEnd(s.Name, func(h *netlink.Handle, end netlink.Link) error { return h.LinkSetMTU(end, s.MTU) })
}

// addHostRoute routes addr to the link.
func addHostRoute(host *netlink.Handle, link netlink.Link, addr netip.Addr) error {
	index := link.Attrs().Index
	err := host.NeighSet(&netlink.Neigh{LinkIndex: index, Family: netlink.FAMILY_V4, State: netlink.NUD_PERMANENT, IP: addr.AsSlice(), HardwareAddr: podMAC(addr)})
	if err != nil {
		return fmt.Errorf("add neighbor entry for the Pod on %s: %w", link.Attrs().Name, err)
	}
	if err := host.RouteReplace(routeTo(addr, index)); err != nil {
		return fmt.Errorf("route %s to %s: %w", addr, link.Attrs().Name, err)
	}
	return nil
}

func routeTo(addr netip.Addr, link int) *netlink.Route {
	return &netlink.Route{LinkIndex: link, Dst: host32(addr), Scope: netlink.SCOPE_LINK, Protocol: Protocol}
}

func host32(addr netip.Addr) *net.IPNet {
	return &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(addr.BitLen(), addr.BitLen())}
}

// disconnect deletes the routes to a Pod immediately. The kernel deletes the links asynchronously
// with the namespace; waiting for that would take 36ms per Pod.
func (p *Namespaces) disconnect(name string) error {
	host, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	defer host.Close()
	link, err := host.LinkByName(LinkName(name))
	var notFound netlink.LinkNotFoundError
	if errors.As(err, &notFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("look up link of %s: %w", name, err)
	}
	filter := &netlink.Route{LinkIndex: link.Attrs().Index}
	routes, err := host.RouteListFiltered(netlink.FAMILY_V4, filter, netlink.RT_FILTER_OIF)
	if err != nil {
		return fmt.Errorf("list routes of %s: %w", link.Attrs().Name, err)
	}
	for _, r := range routes {
		if err := host.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("delete route of %s: %w", link.Attrs().Name, err)
		}
	}
	// Processes that remain in the namespace must not keep using an address that may be reassigned.
	if err := host.LinkSetAlias(link, "skein gone"); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("reset alias of %s: %w", link.Attrs().Name, err)
	}
	return nil
}

// RemoveLinks deletes the links of all Pods.
func RemoveLinks() error {
	host, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	defer host.Close()
	links, err := host.LinkList()
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	var errs []error
	for _, l := range links {
		if l.Type() != "veth" || len(l.Attrs().Name) != len(LinkPrefix)+11 || l.Attrs().Name[:len(LinkPrefix)] != LinkPrefix {
			continue
		}
		if err := host.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
			errs = append(errs, fmt.Errorf("delete link %s: %w", l.Attrs().Name, err))
		}
	}
	return errors.Join(errs...)
}
