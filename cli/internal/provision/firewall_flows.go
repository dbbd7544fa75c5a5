package provision

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

type flowKind int

const (
	publicPort   flowKind = iota // a TCP port, from anywhere
	floatingPort                 // ports 80 and 443 of a floating address, after translation
	nodePort                     // a port that another node uses
	fromPods
	toPods
	podAPI
	podRelay
	podTunnel // VXLAN inside WireGuard
	podDNS
)

// A flow is traffic that a node's firewall should admit. It takes one rule.
type flow struct {
	kind    flowKind
	name    string
	packets []packetfilter.Packet // they differ only in their protocol or port
	isNew   bool                  // one of its ends is not a node yet
}

// The addresses of the node's name server, of its router and of its relay.
var (
	resolverAddress = netip.MustParsePrefix("169.254.53.53/32")
	routerAddress   = netip.MustParsePrefix("169.254.53.80/32")
	relayAddress    = netip.MustParsePrefix("169.254.53.81/32")
)

const relayPort = 7481

const (
	podLink       = packetfilter.PodLink
	wireGuardLink = "sk-wg"
)

// A peer is a source address of a node.
type peer struct {
	addr  netip.Addr
	name  string
	isNew bool
}

func withProtocols(p packetfilter.Packet, protocols ...string) []packetfilter.Packet {
	var packets []packetfilter.Packet
	for _, p.Protocol = range protocols {
		packets = append(packets, p)
	}
	return packets
}

// publicPorts returns the TCP ports of the API and the router.
func (st *step) publicPorts() []uint16 {
	if st.localAPI {
		return []uint16{80, 443}
	}
	return []uint16{st.report.Listen.Port(), 80, 443}
}

// publicPacket returns a connection from anywhere to a TCP port of the host.
func (st *step) publicPacket(port uint16) packetfilter.Packet {
	link := st.firewall.uplink
	if link == "" && len(st.sshAddresses) > 0 {
		link = st.firewall.links[st.sshAddresses[0]]
	}
	return packetfilter.Packet{In: link, From: packetfilter.Anywhere, To: st.firewall.addressOf(link), Protocol: "tcp", Port: port}
}

// publicFlows returns the public ports that the user has not restricted.
func (p *plan) publicFlows(st *step) []flow {
	var flows []flow
	for _, port := range st.publicPorts() {
		if !p.isRestricted(st, port) {
			flows = append(flows, flow{kind: publicPort, name: fmt.Sprintf("TCP port %d", port), packets: []packetfilter.Packet{st.publicPacket(port)}})
		}
	}

	// This rule would bypass a restriction of the ports.
	if p.isRestricted(st, 80) || p.isRestricted(st, 443) {
		return flows
	}
	floating := flow{kind: floatingPort, name: "the router's ports for a floating address"}
	for _, port := range []uint16{7443, 7480} {
		packet := st.publicPacket(port)
		packet.To = routerAddress
		packet.Translated = true
		if filterSet(st.firewall.filters).restricts(packet) {
			return flows
		}
		floating.packets = append(floating.packets, packet)
	}
	return append(flows, floating)
}

// isSetUp reports whether the firewall has been prepared for the host's node. The rule for DNS is the
// last that a run adds.
func (p *plan) isSetUp(st *step) bool {
	return st.action == keep && filterSet(st.firewall.filters).passes(p.dnsFlow(st).packets...)
}

// isRestricted reports whether a public port must stay closed on a host. If its firewall is set up, a
// closed port is the user's decision even without a rule. A new node follows the listed nodes.
func (p *plan) isRestricted(st *step, port uint16) bool {
	filters := filterSet(st.firewall.filters)
	packet := st.publicPacket(port)
	switch {
	case filters.passes(packet):
		return false
	case st.opensAPI && port == st.report.Listen.Port(): // skein has kept it closed, except to Pods
		return slices.ContainsFunc(filters, func(f packetfilter.Filter) bool { return filterSet{f.IgnoringSource(p.ranges.Pods)}.restricts(packet) })
	case filters.restricts(packet):
		return true
	case slices.Contains(st.report.BusyPorts, port): // a rule would expose that program, and Docker's ports over IPv6
		return true
	case st.action == keep:
		return p.isSetUp(st)
	}
	return slices.ContainsFunc(p.with(keep), func(member *step) bool { return p.isRestricted(member, port) })
}

// nodeFlows returns the traffic from the other nodes.
func (p *plan) nodeFlows(st *step) []flow {
	var flows []flow
	link, to := st.firewall.arrival(st.address.Addr())
	for _, other := range p.peers {
		if other.name == st.name {
			continue
		}

		add := func(port uint16, protocols ...string) {
			flows = append(flows, flow{
				kind: nodePort, name: fmt.Sprintf("port %d from the other nodes", port), isNew: other.isNew || st.action != keep,
				packets: withProtocols(packetfilter.Packet{In: link, From: single(other.addr), To: to, Port: port}, protocols...),
			})
		}
		add(st.report.Listen.Port(), "tcp", "udp")
		if p.encrypt || st.report.PodNetwork != "direct" {
			add(p.tunnelPort(), "udp")
		}
	}
	return flows
}

func (p *plan) podFlows(st *step) []flow {
	link := st.publicPacket(0).In
	out := packetfilter.Packet{Forwarded: true, In: podLink, Out: link, From: p.ranges.Pods, To: packetfilter.Anywhere}
	in := packetfilter.Packet{Forwarded: true, In: link, Out: podLink, From: packetfilter.Anywhere, To: p.ranges.Pods}
	flows := []flow{
		{kind: fromPods, name: "traffic from Pods", packets: withProtocols(out, "tcp"), isNew: st.action != keep},
		{kind: toPods, name: "traffic to Pods", packets: withProtocols(in, "tcp"), isNew: st.action != keep},
	}

	// This rule lets the user restrict the API later without breaking operators.
	if !p.isSetUp(st) {
		_, to := st.firewall.arrival(st.address.Addr())
		request := packetfilter.Packet{In: podLink, From: p.ranges.Pods, To: to, Port: st.report.Listen.Port()}
		flows = append(flows, flow{kind: podAPI, name: "API requests from Pods", packets: withProtocols(request, "tcp")})
	}

	held := packetfilter.Packet{In: podLink, From: p.ranges.Pods, To: relayAddress, Port: relayPort}
	flows = append(flows, flow{kind: podRelay, name: "connections from Pods to the relay", packets: withProtocols(held, "tcp")})
	if p.encrypt {
		inner := packetfilter.Packet{In: wireGuardLink, From: p.ranges.Pods, To: p.ranges.Pods, Port: vxlanPort}
		flows = append(flows, flow{kind: podTunnel, name: "the tunnel inside WireGuard", packets: withProtocols(inner, "tcp", "udp")})
	}
	return append(flows, p.dnsFlow(st))
}

func (p *plan) dnsFlow(st *step) flow {
	query := packetfilter.Packet{In: podLink, From: p.ranges.Pods, To: resolverAddress, Port: 53}
	return flow{kind: podDNS, name: "DNS queries from Pods", packets: withProtocols(query, "tcp", "udp"), isNew: st.action != keep}
}

// flows returns all traffic that a host should admit. The public ports come first, so that an
// interrupted run does not look like a restriction of them.
func (p *plan) flows(st *step) []flow {
	return slices.Concat(p.publicFlows(st), p.nodeFlows(st), p.podFlows(st))
}
