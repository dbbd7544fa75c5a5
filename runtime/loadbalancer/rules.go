package loadbalancer

import (
	"net/netip"
	"slices"
	"strconv"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

func itoa(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// rules fills the chains. No rule uses the result of one lookup as the key of another, because nft
// cannot print such rules.
func (l *layout) rules(c *nftables.Conn, cfg Config) {
	l.closureRules(c, cfg)
	l.subnetRules(c, cfg)
	if cfg.PublishedOnly {
		l.outsideRules(c, cfg)
	}
	if cfg.Router.Is4() {
		l.routerRules(c, cfg) // first, because they override the general translations
	}
	l.dnatRules(c, cfg)
	l.snatRules(c, cfg)
	l.guardRules(c, cfg)
	l.policyRules(c, cfg)
	if cfg.AgentPort > 0 {
		l.rule(c, l.output, awaitAgent(cfg.AgentPort)...)
	}
	if cfg.canReturnReplies {
		l.returnReplies(c, cfg)
	}
	if cfg.Relay.User > 0 {
		l.relayRules(c, cfg)
	}
	l.rule(c, l.relayGate, &expr.Immediate{Register: reg0, Data: number(0)}, setConn(), accept()) // not translated
	if cfg.tunnelsVisitors() {
		l.visitorRules(c, cfg)
	}
}

// dnatRules adds the rules that pick the endpoint of a new connection.
func (l *layout) dnatRules(c *nftables.Conn, cfg Config) {
	if cfg.Relay.User > 0 {
		l.rule(c, l.refuse, cfg.Relay.flagRefusal()...)
	}
	l.rule(c, l.refuse, l4proto(reg0), equal(byte(TCP)), &expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	l.rule(c, l.refuse, &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: 3})
	l.rule(c, l.silence, drop())
	l.rule(c, l.sticky, clearScratch()...)
	slot := &expr.Hash{SourceRegister: regB, DestRegister: reg1, Length: 4, Modulus: stickySlots, Seed: 0x5eed, Type: expr.HashTypeJenkins}
	l.rule(c, l.sticky, slices.Concat(hasPorts(), []expr.Any{saddr(regB)}, translateEndpoint(slot, l.eps))...)
	l.rule(c, l.sticky, append([]expr.Any{saddr(regB)}, l.translateAddress(slot)...)...)
	l.rule(c, l.pick, loadConn(reg0), inSet(l.relayed), verdictTo(expr.VerdictJump, l.relayGate))
	l.rule(c, l.pick, loadConn(reg0), inSet(l.restricted), loadConn(reg0), toBigEndian(), saddr(reg1), notIn(l.clients), drop())
	l.rule(c, l.pick, loadConn(reg0), mapTo(l.counts), setScratch())
	l.pauseRules(c)
	l.rule(c, l.pick, loadScratch(reg0), verdictMap(l.dispatch))
	l.rule(c, l.choose, daddr(reg0), l4proto(reg1), dport(reg2), mapTo(l.svc), setConn(), verdictTo(expr.VerdictGoto, l.pick))
	l.rule(c, l.choose, daddr(reg0), mapTo(l.allPorts), setConn(), verdictTo(expr.VerdictGoto, l.pick))
	l.rule(c, l.choose, l.chooseByReplicaAddr(cfg.Services)...)
	l.rule(c, l.choose, saddr(reg0), daddr(reg1), mapTo(l.aliases), setConn(), verdictTo(expr.VerdictGoto, l.pick))
	l.rule(c, l.choose, append(append([]expr.Any{daddr(reg0)}, within(cfg.Services, expr.CmpOpEq)...), verdictTo(expr.VerdictGoto, l.refuse))...)
	if cfg.AgentPort > 0 {
		l.rule(c, l.choose, l.passToAgent(cfg.AgentPort)...)
	}
	l.rule(c, l.choose, append(hasPorts(), daddr(reg0), inSet(l.floating), verdictTo(expr.VerdictGoto, l.refuse))...)
	l.rule(c, l.choose,
		&expr.Fib{Register: reg0, ResultADDRTYPE: true, FlagDADDR: true}, equal(number(unix.RTN_LOCAL)...),
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: 16, Len: 1}, notEqual(127),
		l4proto(reg0), dport(reg1), mapTo(l.nodeport), setConn(), verdictTo(expr.VerdictGoto, l.pick))
	l.rule(c, l.pre, verdictTo(expr.VerdictJump, l.choose))
	l.rule(c, l.out, verdictTo(expr.VerdictJump, l.choose))
	l.rule(c, l.out, daddr(reg0), mapTo(l.hostAliases), setConn(), verdictTo(expr.VerdictGoto, l.pick))
}

// snatRules adds the rules that translate source addresses.
func (l *layout) snatRules(c *nftables.Conn, cfg Config) {
	l.rule(c, l.post, saddr(reg0), daddr(reg1), inSet(l.hairpin), &expr.Masq{})
	l.rule(c, l.post,
		&expr.Ct{Key: expr.CtKeySTATUS, Register: reg0}, mask(4, number(statusDNAT)), notEqual(number(0)...),
		loadConn(reg0), mask(4, number(markKind)), equal(number(markMasquerade)...),
		saddr(reg0), notIn(l.localPods), &expr.Masq{}) // replies to local Pods pass through this node anyway
	l.masqueradeExternal(c, cfg)
	if cfg.TunnelLink != "" {
		l.masqueradeTunneled(c, cfg)
	}
	out := append([]expr.Any{saddr(reg0)}, within(cfg.Pods, expr.CmpOpEq)...)
	out = append(append(out, daddr(reg0)), within(cfg.Pods, expr.CmpOpNeq)...)
	if cfg.EncryptedLink != "" { // otherwise replies to a node address would be unencrypted
		encrypted := []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg0}, equal(linkKey(cfg.EncryptedLink)...), saddr(reg0)}
		l.rule(c, l.post, append(append(encrypted, within(cfg.Pods, expr.CmpOpNeq)...), &expr.Masq{})...)
	} else { // with encryption, nodes drop unencrypted packets from Pod addresses
		out = append(out, daddr(reg0), notIn(l.nodes))
	}
	l.rule(c, l.post, append(out, &expr.Masq{})...)
}

// masqueradeTunneled keeps Pod addresses off the network between nodes that use the tunnel. Without
// masquerading, a connection between a Pod on one node and the other node's own address would
// bypass the tunnel in one direction.
func (l *layout) masqueradeTunneled(c *nftables.Conn, cfg Config) {
	l.rule(c, l.post, slices.Concat(
		[]expr.Any{saddr(reg0)}, within(cfg.Pods, expr.CmpOpEq),
		[]expr.Any{daddr(reg0), inSet(l.tunneled), &expr.Masq{}},
	)...)
	l.rule(c, l.post, slices.Concat(
		[]expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg0}, equal(linkKey(cfg.TunnelLink)...), saddr(reg0)}, within(cfg.Pods, expr.CmpOpNeq),
		[]expr.Any{&expr.Fib{Register: reg0, ResultADDRTYPE: true, FlagSADDR: true}, equal(number(unix.RTN_LOCAL)...), &expr.Masq{}},
	)...)
}

// podLinkPrefix is the name prefix of the host ends of Pod links.
const podLinkPrefix = "sk-p"

// guardRules adds the rules that drop spoofed, invalid and excessive traffic.
func (l *layout) guardRules(c *nftables.Conn, cfg Config) {
	link := func(reg uint32) expr.Any { return &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg} }
	l.rule(c, l.guard, link(reg0), equal([]byte(podLinkPrefix)...), link(reg0), saddr(regB), notIn(l.localLinks), drop())
	if cfg.EncryptedLink != "" {
		unencrypted := []expr.Any{link(reg0), notEqual([]byte(podLinkPrefix)...), link(reg0), notEqual(linkKey("lo")...), link(reg0), notEqual(linkKey(cfg.EncryptedLink)...)}
		if cfg.tunnelsVisitors() {
			unencrypted = append(unencrypted, link(reg0), notEqual(linkKey(cfg.TunnelLink)...))
		}
		l.ruleIf(c, l.guard, slices.Concat(unencrypted, sourceIn(cfg.Pods)), drop())
	}
	if cfg.Resolver.IsValid() {
		l.resolverRules(c, cfg.Resolver.As4())
		l.resolverPortRules(c, cfg.Resolver.As4(), cfg.ResolverPort)
	}
	if cfg.Tunnel > 0 {
		l.tunnelRules(c, cfg)
	}
	l.rule(c, l.forward,
		&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)), notEqual(number(0)...), accept())
	// The kernel does not translate a packet that belongs to no tracked connection, such as a late
	// reply. The client would receive it from an unknown address and reset its live connection, so
	// drop it.
	invalid := []expr.Any{&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitINVALID)), notEqual(number(0)...), saddr(reg0)}
	invalid = append(append(invalid, within(cfg.Pods, expr.CmpOpEq)...), drop())
	for _, chain := range []*nftables.Chain{l.forward, l.input} {
		l.rule(c, chain, invalid...)
	}
	for _, chain := range []*nftables.Chain{l.forward, l.input} { // connections to the host use conntrack entries too
		l.rule(c, chain,
			&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitNEW)), notEqual(number(0)...),
			saddr(reg0), inSet(l.localPods), saddr(reg0),
			&expr.Dynset{SrcRegKey: reg0, SetName: l.conns.Name, SetID: l.conns.ID, Operation: uint32(unix.NFT_DYNSET_OP_ADD), Exprs: []expr.Any{&expr.Connlimit{Count: maxTracked, Flags: expr.NFT_CONNLIMIT_F_INV}}},
			drop())
	}
}

// tunnelRules lets only the cluster's nodes send packets into the cluster's VXLAN network.
func (l *layout) tunnelRules(c *nftables.Conn, cfg Config) {
	toPort := []expr.Any{l4proto(reg0), equal(byte(UDP)), dport(reg0), equal(binaryutil.BigEndian.PutUint16(cfg.Tunnel)...)}
	id := &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: 12, Len: 3}
	toTunnel := slices.Concat(toPort, []expr.Any{id, equal(binaryutil.BigEndian.PutUint32(cfg.TunnelID)[1:]...)})
	if cfg.EncryptedLink == "" {
		l.ruleIf(c, l.input, toTunnel, saddr(reg0), notIn(l.nodes), drop())
	} else {
		// The first address of a block is that of its node on the encrypted link.
		fromNode := []expr.Any{inputLink(), equal(linkKey(cfg.EncryptedLink)...), saddr(reg0), mask(4, []byte{0, 0, 0, 255}), equal(0, 0, 0, 0)}
		l.ruleIf(c, l.input, slices.Concat(toPort, fromNode), accept())
		l.ruleIf(c, l.input, toTunnel, drop())
	}
	// Pods' packets are dropped regardless of the identifier. With UDP segmentation offload, a Pod
	// can send several datagrams as one packet, and the rules see only the first.
	l.rule(c, l.input, slices.Concat(toPort, []expr.Any{saddr(reg0)}, within(cfg.Pods, expr.CmpOpEq), []expr.Any{drop()})...)
	// Do not forward a Pod's packets to another node's tunnel port. They may be masqueraded, and
	// would then pass the checks above on that node.
	fromPod := []expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0}, equal([]byte(podLinkPrefix)...)}
	l.rule(c, l.forward, slices.Concat(fromPod, toPort, []expr.Any{daddr(reg0), inSet(l.nodes), drop()})...)
}

// resolverRules lets only this node and its Pods reach the resolver's address, and lets Pods reach
// only the DNS port there. Queries bypass conntrack, because a flood of them would fill the shared
// conntrack table.
func (l *layout) resolverRules(c *nftables.Conn, resolver [4]byte) {
	link := func() expr.Any { return &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0} }
	toResolver := []expr.Any{daddr(reg0), equal(resolver[:]...)}
	notLocal := slices.Concat(toResolver, []expr.Any{link(), notEqual(linkKey("lo")...)})
	l.rule(c, l.guard, slices.Concat(notLocal, []expr.Any{link(), notEqual([]byte(podLinkPrefix)...), drop()})...)
	l.rule(c, l.guard, slices.Concat(notLocal, []expr.Any{dport(reg0), notEqual(0, 53), drop()})...)
	for _, chain := range []*nftables.Chain{l.guard, l.rawOutput} {
		l.rule(c, chain, slices.Concat(toResolver, []expr.Any{&expr.Notrack{}})...)
		l.rule(c, chain, saddr(reg0), equal(resolver[:]...), &expr.Notrack{})
	}
	// While the agent restarts, the kernel would refuse queries, and lookups would fail at once.
	// Without the refusal, clients repeat their queries.
	const destinationUnreachable = 3
	l.rule(c, l.rawOutput, saddr(reg0), equal(resolver[:]...), l4proto(reg0), equal(unix.IPPROTO_ICMP),
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Len: 1}, equal(destinationUnreachable), drop())
}

// resolverPortRules rewrites port 53 at the resolver's address to the server's port, and back. It cannot
// use NAT, because these packets bypass conntrack.
func (l *layout) resolverPortRules(c *nftables.Conn, resolver [4]byte, port uint16) {
	const (
		sourcePort, destinationPort = 0, 2 // offsets in the transport header
		udpChecksum, tcpChecksum    = 6, 16
	)
	has := func(offset uint32, value uint16) []expr.Any {
		return []expr.Any{&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2}, equal(binaryutil.BigEndian.PutUint16(value)...)}
	}
	set := func(offset uint32, value uint16, checksumType expr.PayloadCsumType, checksum uint32) []expr.Any {
		return []expr.Any{
			&expr.Immediate{Register: reg0, Data: binaryutil.BigEndian.PutUint16(value)},
			&expr.Payload{
				OperationType: expr.PayloadWrite, SourceRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2,
				CsumType: checksumType, CsumOffset: checksum,
			},
		}
	}
	query := func(p Protocol) []expr.Any {
		return slices.Concat([]expr.Any{daddr(reg0), equal(resolver[:]...), l4proto(reg0), equal(byte(p))}, has(destinationPort, 53))
	}
	reply := func(p Protocol) []expr.Any {
		return slices.Concat([]expr.Any{saddr(reg0), equal(resolver[:]...), l4proto(reg0), equal(byte(p))}, has(sourcePort, port))
	}

	// A UDP checksum of zero means that there is none, so it must not be adjusted.
	l.rule(c, l.queries, slices.Concat(query(UDP), has(udpChecksum, 0), set(destinationPort, port, expr.CsumTypeNone, 0))...)
	l.rule(c, l.queries, slices.Concat(query(UDP), set(destinationPort, port, expr.CsumTypeInet, udpChecksum))...)
	l.rule(c, l.queries, slices.Concat(query(TCP), set(destinationPort, port, expr.CsumTypeInet, tcpChecksum))...)
	l.rule(c, l.rawOutput, slices.Concat(reply(UDP), set(sourcePort, 53, expr.CsumTypeInet, udpChecksum))...)
	l.rule(c, l.rawOutput, slices.Concat(reply(TCP), set(sourcePort, 53, expr.CsumTypeInet, tcpChecksum))...)
}

// policyRules adds the rules that check the packets of Pods that have a network policy.
func (l *layout) policyRules(c *nftables.Conn, cfg Config) {
	l.rule(c, l.input, &expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitNEW)), notEqual(number(0)...), saddr(reg0), inSet(l.isolatedOut), verdictTo(expr.VerdictJump, l.egress))
	l.rule(c, l.forward, saddr(reg0), inSet(l.isolatedOut), verdictTo(expr.VerdictJump, l.egress))
	l.rule(c, l.forward, daddr(reg0), inSet(l.isolatedIn), verdictTo(expr.VerdictJump, l.ingress))
	for _, dir := range []struct {
		chain, allow *nftables.Chain
		class        *nftables.Set
		own          func(uint32) expr.Any
		peer         func(uint32) expr.Any
	}{{l.ingress, l.allowIn, l.classIn, daddr, saddr}, {l.egress, l.allowOut, l.classOut, saddr, daddr}} {
		l.rule(c, dir.chain, dir.own(reg0), mapTo(dir.class), setScratch())
		l.rule(c, dir.chain, verdictTo(expr.VerdictJump, dir.allow))
		l.rule(c, dir.chain, clearScratch()...)
		l.rule(c, dir.allow, loadScratch(reg0), dir.peer(reg1), inSet(l.peers), returnVerdict())
		l.rule(c, dir.allow, append([]expr.Any{loadScratch(reg0), dir.peer(reg1)}, l4proto(reg2), dport(reg3), inSet(l.peerPorts), returnVerdict())...)
		l.rule(c, dir.allow, loadScratch(reg0), toBigEndian(), dir.peer(reg1), inSet(l.nets), returnVerdict())
		l.rule(c, dir.allow, loadScratch(reg0), toBigEndian(), dir.peer(reg1), l4proto(reg2), dport(reg3), inSet(l.netPorts), returnVerdict())
	}
	l.deniedRules(c, cfg)
	l.rule(c, l.allowIn, drop())
	l.rule(c, l.allowOut, drop())
}

// toBigEndian converts the number in reg0 to big-endian, as interval sets require.
func toBigEndian() expr.Any {
	return &expr.Byteorder{SourceRegister: reg0, DestRegister: reg0, Op: expr.ByteorderHton, Len: 4, Size: 4}
}

// Helpers that encode element keys. Each field is padded to a multiple of four bytes.

func addrKey(a netip.Addr) []byte { b := a.As4(); return b[:] }

func portKey(p uint16) []byte { return []byte{byte(p >> 8), byte(p), 0, 0} }

func protoKey(p Protocol) []byte { return []byte{byte(p), 0, 0, 0} }

func linkKey(name string) []byte { b := make([]byte, 16); copy(b, name); return b }

func join(parts ...[]byte) []byte {
	var out []byte
	for _, p := range parts {
		out = append(out, p...)
	}
	return out
}
