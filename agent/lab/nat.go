package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// In a lab with NAT, the switch is a router. Each node keeps its private address on its interface,
// but other nodes reach the node only at its public address. The switch translates between the two
// addresses.

// public returns the address at which other nodes reach n. With NAT, the address is in TEST-NET-3.
func (l *Lab) public(n *node) netip.Addr {
	if !l.NAT {
		return n.addr()
	}
	return netip.AddrFrom4([4]byte{203, 0, 113, n.addr().As4()[3]})
}

// advertise returns the address at which other nodes reach n's agent.
func (l *Lab) advertise(n *node) string {
	return netip.AddrPortFrom(l.public(n), apiPort).String()
}

// enableRouting turns the switch into a router.
func (l *Lab) enableRouting() error {
	err := inNamespace(l.switchName(), func() error {
		for _, s := range []struct {
			key, value string
			optional   bool // the setting exists only while its kernel module is loaded
		}{
			{key: "ipv4/ip_forward", value: "1"},
			{key: "ipv4/conf/all/send_redirects", value: "0"},
			{key: "ipv4/conf/" + bridge + "/send_redirects", value: "0"},
			// br_netfilter would bridge translated packets instead of routing them.
			{key: "bridge/bridge-nf-call-iptables", value: "0", optional: true},
			// A real 1:1 NAT is stateless, so it also translates segments outside the TCP window.
			{key: "netfilter/nf_conntrack_tcp_be_liberal", value: "1", optional: true},
		} {
			err := os.WriteFile("/proc/sys/net/"+s.key, []byte(s.value), 0)
			if err != nil && (!s.optional || !errors.Is(err, fs.ErrNotExist)) {
				return err
			}
		}
		return nil
	})
	if err == nil {
		// As without NAT, packets to addresses outside the lab are dropped without an ICMP error.
		err = withNetlink(l.switchName(), func(h *netlink.Handle, _ netns.NsHandle) error {
			return h.RouteReplace(&netlink.Route{Type: unix.RTN_BLACKHOLE, Dst: &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}})
		})
	}
	if err != nil {
		return fmt.Errorf("enable routing in the switch: %w", err)
	}
	return nil
}

// natChains translate between the nodes' private and public addresses.
func (l *Lab) natChains() []chain {
	if !l.NAT {
		return nil
	}
	dnat := chain{name: "inbound", kind: nftables.ChainTypeNAT, hook: nftables.ChainHookPrerouting, priority: nftables.ChainPriorityNATDest}
	snat := chain{name: "outbound", kind: nftables.ChainTypeNAT, hook: nftables.ChainHookPostrouting, priority: nftables.ChainPriorityNATSource}
	for _, n := range l.Nodes {
		dnat.add(ipAddr(ipDestination, expr.CmpOpEq, l.public(n)), translate(expr.NATTypeDestNAT, n.addr()))
		snat.add(ipAddr(ipSource, expr.CmpOpEq, n.addr()), translate(expr.NATTypeSourceNAT, l.public(n)))
	}
	return []chain{dnat, snat}
}

func translate(kind expr.NATType, to netip.Addr) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: 1, Data: to.AsSlice()},
		&expr.NAT{Type: kind, Family: unix.NFPROTO_IPV4, RegAddrMin: 1},
	}
}
