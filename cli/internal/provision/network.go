package provision

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/protocol/hostinfo"
)

// The UDP ports of Pod traffic.
const (
	vxlanPort     = 4789
	wireGuardPort = 51820
)

// sharedRange is used by carriers and by VPNs such as Tailscale. See RFC 6598.
var sharedRange = netip.MustParsePrefix("100.64.0.0/10")

func isPrivate(a netip.Addr) bool { return a.IsPrivate() || sharedRange.Contains(a) }

// A network chooses the address that each host advertises. Hosts are identified by their index.
type network struct {
	hosts  []*host
	nodes  []node
	within netip.Prefix // limits the choice, if it is valid
}

// fixed returns the address that host i already advertises or is configured to, if any.
func (n network) fixed(i int) netip.AddrPort {
	h := n.hosts[i]
	if m := h.member(); m != nil && !h.report.Advertise.IsValid() {
		known, _ := findNode(n.nodes, m.Name)
		return known.advertise
	}
	return h.report.Advertise
}

// candidates returns the addresses at which host i may be reachable, the private ones first. Behind
// 1:1 NAT, the address that ssh connects to is on none of the host's interfaces.
func (n network) candidates(i int) []netip.AddrPort {
	if fixed := n.fixed(i); fixed.IsValid() {
		return []netip.AddrPort{fixed}
	}
	h := n.hosts[i]
	addrs := slices.Concat(h.report.Addresses, h.sshAddresses)
	if listen := h.report.Listen.Addr(); !listen.IsUnspecified() {
		addrs = []netip.Addr{listen}
	}
	rank := func(a netip.Addr) int {
		switch {
		case !isPrivate(a):
			return 3
		case !slices.Contains(h.report.Addresses, a):
			return 2
		case !slices.Contains(h.sshAddresses, a):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(addrs, func(a, b netip.Addr) int { return cmp.Compare(rank(a), rank(b)) })
	var out []netip.AddrPort
	for _, a := range addrs {
		candidate := netip.AddrPortFrom(a, h.report.Listen.Port())
		if a.IsGlobalUnicast() && (!n.within.IsValid() || n.within.Contains(a)) && !slices.Contains(out, candidate) {
			out = append(out, candidate)
		}
	}
	return out
}

// tested reports whether the path from one host to another needs a test. The cluster tests the
// paths between its members, and the probe supports only IPv4.
func (n network) tested(from, to int) bool {
	return from != to && (n.hosts[from].member() == nil || n.hosts[to].member() == nil) &&
		!n.fixed(from).Addr().Is6() && !n.fixed(to).Addr().Is6()
}

// targets returns the addresses to which host i sends test packets.
func (n network) targets(i int) []hostinfo.Target {
	var out []hostinfo.Target
	for to := range n.hosts {
		if !n.tested(i, to) {
			continue
		}
		for _, a := range n.candidates(to) {
			out = append(out, hostinfo.Target{Host: to, Address: a, TCP: true},
				hostinfo.Target{Host: to, Address: netip.AddrPortFrom(a.Addr(), vxlanPort)},
				hostinfo.Target{Host: to, Address: netip.AddrPortFrom(a.Addr(), wireGuardPort)})
		}
	}
	return out
}

// source returns the source address with which a host's UDP packets for an address arrived at host
// to. It is zero if none arrived.
func (n network) source(from, to int, address netip.AddrPort) netip.Addr {
	for _, a := range n.hosts[to].arrivals {
		if !a.TCP && a.From == from && a.To == address {
			return a.Source
		}
	}
	return netip.Addr{}
}

// otherSources returns the addresses from which a host's packets arrived, apart from the chosen one.
func (n network) otherSources(from int, choice []netip.AddrPort) []netip.Addr {
	known, _ := findNode(n.nodes, n.hosts[from].nodeName())
	var sources []netip.Addr
	if n.hosts[from].member() != nil {
		sources = slices.Clone(known.sources)
	}

	for to, address := range choice {
		if seen := n.source(from, to, address); seen.IsValid() && seen != choice[from].Addr() && !slices.Contains(sources, seen) {
			sources = append(sources, seen)
		}
	}
	return sources
}

// choose returns an address for each host, all of which must have a candidate. It minimizes the
// number of paths that do not work, and then the number of public addresses.
func (n network) choose() []netip.AddrPort {
	var best []netip.AddrPort
	var bestCost int
	for anchor := range n.hosts {
		for _, address := range n.candidates(anchor) {
			choice := n.around(anchor, address)
			if cost := n.cost(choice); best == nil || cost < bestCost {
				best = choice
				bestCost = cost
			}
		}
	}
	return best
}

// around completes a choice from one host's address. Packets must arrive from the sender's
// advertised address, so the source that this host saw determines the address of each other host.
func (n network) around(anchor int, address netip.AddrPort) []netip.AddrPort {
	choice := make([]netip.AddrPort, len(n.hosts))
	for i := range n.hosts {
		candidates := n.candidates(i)
		seen := n.source(i, anchor, address)
		k := slices.IndexFunc(candidates, func(c netip.AddrPort) bool { return c.Addr() == seen })
		if k < 0 {
			k = slices.IndexFunc(candidates, func(c netip.AddrPort) bool { return isPrivate(c.Addr()) == isPrivate(address.Addr()) })
		}
		choice[i] = candidates[max(k, 0)]
	}
	choice[anchor] = address
	return choice
}

func (n network) cost(choice []netip.AddrPort) int {
	cost := 0
	for to, address := range choice {
		if !isPrivate(address.Addr()) {
			cost++
		}
		for from := range choice {
			if seen := n.source(from, to, address); n.tested(from, to) && (!seen.IsValid() || n.translated(from, seen, choice)) {
				cost += len(choice) + 1
			}
		}
	}
	return cost
}

// translated reports whether a host's packets arrived from another address than the chosen one. A
// fixed address is exempt, because the agent may select it as the source while the probe does not.
func (n network) translated(from int, seen netip.Addr, choice []netip.AddrPort) bool {
	return seen.IsValid() && seen != choice[from].Addr() && !n.fixed(from).IsValid()
}

// problems describes the paths that do not work with a choice. tunnel is the UDP port of Pod
// traffic, or 0 if it needs none.
func (n network) problems(choice []netip.AddrPort, tunnel uint16) []error {
	var errs []error
	reported := map[int]bool{}
	for to, address := range choice {
		var senders, ports []string
		for from, sender := range n.hosts {
			if !n.tested(from, to) {
				continue
			}
			if seen := n.source(from, to, address); n.translated(from, seen, choice) && !reported[from] {
				reported[from] = true
				errs = append(errs, sender.problem(
					"each node needs an address of its own; if the host is behind 1:1 NAT, set "+settingAdvertise+" in its "+settingsFile+" to the public address",
					"its packets reach %s from %s instead of %s", n.hosts[to].label, seen, choice[from].Addr()))
			}
			if blocked := n.blocked(from, to, choice, tunnel); len(blocked) > 0 {
				senders = append(senders, sender.label)
				ports = append(ports, blocked...)
			}
		}
		if len(senders) > 0 {
			slices.Sort(ports)
			errs = append(errs, n.hosts[to].problem(
				"allow these ports between the hosts in your provider's firewall, or select another network with --network",
				"%s cannot reach %s at %s", strings.Join(senders, " and "), address.Addr(), strings.Join(slices.Compact(ports), ", ")))
		}
	}
	return errs
}

// blocked returns the ports at which no packet from one host arrived at another.
func (n network) blocked(from, to int, choice []netip.AddrPort, tunnel uint16) []string {
	var ports []string
	address := choice[to]
	seen := n.source(from, to, address)
	if !slices.Contains(n.hosts[to].arrivals, hostinfo.Arrival{Source: cmp.Or(seen, choice[from].Addr()), TCP: true}) {
		ports = append(ports, fmt.Sprintf("TCP port %d", address.Port()))
	}
	for _, port := range []uint16{address.Port(), tunnel} {
		if port != 0 && !n.source(from, to, netip.AddrPortFrom(address.Addr(), port)).IsValid() {
			ports = append(ports, fmt.Sprintf("UDP port %d", port))
		}
	}
	return ports
}

// works reports whether the hosts can reach each other at every port that they may need.
func (n network) works() bool {
	for i := range n.hosts {
		if len(n.candidates(i)) == 0 {
			return false
		}
	}
	choice := n.choose()
	return len(n.problems(choice, vxlanPort)) == 0 && len(n.problems(choice, wireGuardPort)) == 0
}
