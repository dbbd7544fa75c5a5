package loadbalancer

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Name is the name of the nftables table, in the ip family.
const Name = "skein"

// Each connection to a frontend has a conntrack mark. The top byte says how the client's address is
// treated, and the lower bytes hold the frontend's number. For a connection that a Peer has
// forwarded, the lower bytes hold the Peer's number instead.
const (
	markPreserve   = 0x5a000000
	markMasquerade = 0x5b000000
	markExternal   = 0x5c000000 // the address is preserved if replies return through this node
	markPeer       = 0x5d000000
	markKind       = 0xff000000

	// markAnyKind has the bits that all kinds share, within markAnyKindMask.
	markAnyKind     = 0x58000000
	markAnyKindMask = 0xf8000000

	// These flags are added once the endpoint is chosen.
	flagRelayed  = 0x00800000 // the client is the relay
	flagTunneled = 0x00400000 // the packets to the endpoint take the TunnelLink
)

// statusDNAT is IPS_DST_NAT, the conntrack status of a connection that was translated to an endpoint.
const statusDNAT = 1 << 5

// Special values that a frontend has instead of a slot count.
const (
	countRefuse = 0x10000 + iota
	countSilent
	countSticky
	countHold
)

// maxTracked limits the tracked connections of one Pod. The kernel's table holds about 260,000 in
// total.
const maxTracked = 16384

// Registers. reg0 is the first 16-byte register; reg1 to reg3 are its second to fourth 4-byte
// words.
const (
	reg0 = 1
	reg1 = 9
	reg2 = 10
	reg3 = 11
	regB = 2 // the second 16-byte register
)

// layout holds the nftables library's handles for the table, its sets and its chains.
type layout struct {
	table *nftables.Table

	svc, nodeport, counts, dispatch, eps             *nftables.Set
	allPorts, hosts, aliases, sources                *nftables.Set
	hairpin, nodes, localLinks, localPods, conns     *nftables.Set
	isolatedIn, isolatedOut, classIn, classOut       *nftables.Set
	peers, peerPorts, nets, netPorts                 *nftables.Set
	closed, members, paused, exempt                  *nftables.Set
	outgoing, blocked                                *nftables.Set
	agentFloating                                    *nftables.Set
	restricted, clients, floating, routerSource      *nftables.Set
	macs, nodeMACs, peerRoutes, returning, tunneled  *nftables.Set
	watched, lenient, denied                         *nftables.Set
	hostAliases, gateways                            *nftables.Set
	relayed, accepting, accepted, offered            *nftables.Set
	refuse, silence, sticky, pick, choose            *nftables.Chain
	outside, toHost, reroute, tunnelOut              *nftables.Chain
	relayGate, relayOut, acceptHeld, offer           *nftables.Chain
	pre, out, post, guard, rawOutput, input, forward *nftables.Chain
	ingress, egress, allowIn, allowOut, replies      *nftables.Chain
	output, closedIn, closedOut, block, queries      *nftables.Chain
	chains                                           map[uint32]*nftables.Chain // by slot count
	ruleCount                                        map[*nftables.Chain]int    // number of rules in each chain
}

// initialChains is the number of chains that are created up front, one for each slot count from 1.
const initialChains = 64

func concat(types ...nftables.SetDatatype) nftables.SetDatatype {
	return nftables.MustConcatSetType(types...)
}

func newLayout() *layout {
	t := &nftables.Table{Name: Name, Family: nftables.TableFamilyIPv4}
	l := &layout{table: t, chains: map[uint32]*nftables.Chain{}, ruleCount: map[*nftables.Chain]int{}}
	addr := nftables.TypeIPAddr
	mark := nftables.TypeMark
	proto := nftables.TypeInetProto
	port := nftables.TypeInetService
	link := nftables.TypeIFName
	scratch := nftables.TypeClassID // see setScratch
	// A set without an ID would get one from a global counter that the library does not lock.
	var id uint32
	set := func(name string, key nftables.SetDatatype, concatenated bool) *nftables.Set {
		id++
		return &nftables.Set{Table: t, ID: id, Name: name, KeyType: key, Concatenation: concatenated}
	}
	mapping := func(name string, key nftables.SetDatatype, concatenated bool, data nftables.SetDatatype) *nftables.Set {
		s := set(name, key, concatenated)
		s.IsMap = true
		s.DataType = data
		return s
	}
	l.svc = mapping("svc", concat(addr, proto, port), true, mark)
	l.nodeport = mapping("nodeport", concat(proto, port), true, mark)
	// Per-element counters, see Traffic.
	l.svc.Counter = true
	l.nodeport.Counter = true
	l.counts = mapping("counts", mark, false, scratch)
	l.dispatch = mapping("dispatch", scratch, false, nftables.TypeVerdict)
	l.eps = mapping("eps", concat(mark, mark), true, concat(addr, port))
	l.allPorts = mapping("all_ports", addr, false, mark)
	l.allPorts.Counter = true
	l.hosts = mapping("hosts", concat(mark, mark), true, addr)
	l.aliases = mapping("aliases", concat(addr, addr), true, mark)
	l.sources = mapping("sources", concat(addr, addr), true, addr)
	l.routerSource = mapping("router_source", addr, false, addr)
	l.hairpin = set("hairpin", concat(addr, addr), true)
	l.nodes = set("nodes", addr, false)
	l.tunneled = set("tunneled", addr, false)
	l.localLinks = set("here", concat(link, addr), true)
	l.localPods = set("ours", addr, false)
	l.conns = set("conns", addr, false)
	l.conns.Dynamic = true
	l.conns.Size = 65535
	l.isolatedIn = set("shut_in", addr, false)
	l.isolatedOut = set("shut_out", addr, false)
	l.classIn = mapping("class_in", addr, false, scratch)
	l.classOut = mapping("class_out", addr, false, scratch)
	l.peers = set("peers", concat(scratch, addr), true)
	l.peerPorts = set("peer_ports", concat(scratch, addr, proto, port), true)
	l.nets = set("nets", concat(scratch, addr), true)
	l.netPorts = set("net_ports", concat(scratch, addr, proto, port), true)
	l.nets.Interval = true
	l.netPorts.Interval = true
	l.restricted = set("fenced", mark, false)
	l.clients = set("clients", concat(mark, addr), true)
	l.clients.Interval = true
	l.floating = set("floating", addr, false)
	l.returning = set("returning", addr, false)
	l.agentFloating = set("agent_floating", addr, false)
	l.closed = set("closed", addr, false)
	l.outgoing = set("outgoing", addr, false)
	l.blocked = set("blocked", concat(addr, addr, proto, port), true)
	l.blocked.Dynamic = true
	l.blocked.Size = 2 * maxBlocked
	l.members = set("members", concat(addr, addr), true)
	l.paused = mapping("paused", mark, false, scratch)
	l.exempt = set("exempt", concat(mark, addr), true)
	l.macs = mapping("macs", nftables.TypeEtherAddr, false, mark)
	l.nodeMACs = set("node_macs", nftables.TypeEtherAddr, false)
	l.peerRoutes = mapping("ways", mark, false, addr)
	l.watched = set("watched", addr, false)
	l.lenient = set("lenient", addr, false)
	l.denied = set("denied", concat(addr, addr, proto, port), true)
	l.denied.Dynamic = true
	l.denied.Size = maxDenied
	l.hostAliases = mapping("host_aliases", addr, false, mark)
	l.gateways = mapping("gateways", addr, false, addr)
	l.relayed = set("relayed", mark, false)
	l.accepting = set("accepting", mark, false)
	l.accepted = set("accepted", concat(mark, addr), true)
	l.offered = set("offered", concat(addr, port), true)
	l.offered.Dynamic = true
	l.offered.Size = maxQueued
	l.offered.HasTimeout = true
	l.offered.Timeout = holdTimeout

	chain := func(name string) *nftables.Chain { return &nftables.Chain{Table: t, Name: name} }
	base := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority nftables.ChainPriority) *nftables.Chain {
		c := chain(name)
		accept := nftables.ChainPolicyAccept
		c.Type = kind
		c.Hooknum = hook
		c.Priority = &priority
		c.Policy = &accept
		return c
	}
	l.refuse = chain("refuse")
	l.silence = chain("silence")
	l.sticky = chain("sticky")
	l.pick = chain("pick")
	l.choose = chain("choose")
	l.ingress = chain("enter")
	l.egress = chain("leave")
	l.allowIn = chain("let_in")
	l.allowOut = chain("let_out")
	l.closedIn = chain("closed_in")
	l.closedOut = chain("closed_out")
	l.block = chain("block")
	l.outside = chain("outside")
	l.relayGate = chain("relay_gate")
	l.relayOut = chain("relay_out")
	l.acceptHeld = chain("accept_held")
	l.offer = chain("offer")
	l.pre = base("pre", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, -100)
	l.out = base("out", nftables.ChainTypeNAT, nftables.ChainHookOutput, -100)
	l.post = base("post", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, 100)
	l.replies = base("answers", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, -90) // after NAT; see returnReplies
	l.guard = base("guard", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, -300)
	l.rawOutput = base("quiet", nftables.ChainTypeFilter, nftables.ChainHookOutput, -300)
	l.input = base("input", nftables.ChainTypeFilter, nftables.ChainHookInput, 0)
	l.queries = base("queries", nftables.ChainTypeFilter, nftables.ChainHookInput, 300) // after the host's firewalls
	l.output = base("output", nftables.ChainTypeFilter, nftables.ChainHookOutput, 0)
	l.forward = base("forward", nftables.ChainTypeFilter, nftables.ChainHookForward, 0)
	l.toHost = base("to_host", nftables.ChainTypeNAT, nftables.ChainHookInput, 100)
	l.reroute = base("reroute", nftables.ChainTypeRoute, nftables.ChainHookOutput, 10) // after output
	l.tunnelOut = base("tunnel_out", nftables.ChainTypeFilter, nftables.ChainHookPostrouting, 110)
	return l
}

func (l *layout) sets() []*nftables.Set {
	return []*nftables.Set{
		l.svc, l.nodeport, l.counts, l.dispatch, l.eps, l.hairpin, l.nodes, l.localLinks, l.localPods, l.conns,
		l.isolatedIn, l.isolatedOut, l.classIn, l.classOut, l.peers, l.peerPorts, l.nets, l.netPorts,
		l.restricted, l.clients, l.floating, l.macs, l.nodeMACs, l.peerRoutes, l.returning, l.tunneled,
		l.allPorts, l.hosts, l.aliases, l.sources, l.routerSource, l.agentFloating,
		l.closed, l.members, l.paused, l.exempt, l.outgoing, l.blocked,
		l.watched, l.lenient, l.denied, l.hostAliases, l.gateways, l.relayed, l.accepting, l.accepted, l.offered,
	}
}

// build adds the whole table to a batch. Only the dispatch map gets elements.
func (l *layout) build(c *nftables.Conn, cfg Config) error {
	c.AddTable(l.table)
	for _, s := range l.sets() {
		if err := c.AddSet(s, nil); err != nil {
			return err
		}
	}
	for _, chain := range []*nftables.Chain{
		l.refuse, l.silence, l.sticky, l.pick, l.choose, l.ingress, l.egress, l.allowIn, l.allowOut, l.pre, l.out, l.post, l.replies, l.guard, l.rawOutput, l.input, l.forward,
		l.output, l.closedIn, l.closedOut, l.block, l.queries,
		l.outside, l.toHost, l.reroute, l.relayGate, l.relayOut, l.acceptHeld, l.offer,
	} {
		c.AddChain(chain)
	}
	if cfg.tunnelsVisitors() { // a base chain costs time for every packet
		c.AddChain(l.tunnelOut)
	}
	l.rules(c, cfg)
	for count, chain := range l.special() {
		if err := c.SetAddElements(l.dispatch, []nftables.SetElement{{Key: number(count), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain.Name}}}); err != nil {
			return err
		}
	}
	for n := range uint32(initialChains) {
		if err := l.chainFor(c, n+1); err != nil {
			return err
		}
	}
	return nil
}

// special returns the chains for the special slot counts.
func (l *layout) special() map[uint32]*nftables.Chain {
	return map[uint32]*nftables.Chain{countRefuse: l.refuse, countSilent: l.silence, countSticky: l.sticky}
}

// chainFor adds the chain for n slots if it does not exist yet.
func (l *layout) chainFor(c *nftables.Conn, n uint32) error {
	if l.chains[n] != nil {
		return nil
	}
	chain := c.AddChain(&nftables.Chain{Table: l.table, Name: "n" + itoa(n)})
	l.chains[n] = chain
	l.rule(c, chain, clearScratch()...)
	slot := &expr.Numgen{Register: reg1, Modulus: n, Type: unix.NFT_NG_RANDOM}
	l.rule(c, chain, append(hasPorts(), translateEndpoint(slot, l.eps)...)...)
	l.rule(c, chain, l.translateAddress(slot)...)
	return c.SetAddElements(l.dispatch, []nftables.SetElement{{Key: number(n), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain.Name}}})
}

func (l *layout) rule(c *nftables.Conn, chain *nftables.Chain, exprs ...expr.Any) {
	l.ruleCount[chain]++
	c.AddRule(&nftables.Rule{Table: l.table, Chain: chain, Exprs: exprs})
}

// ruleIf adds a rule that runs statements for the packets that match a condition.
func (l *layout) ruleIf(c *nftables.Conn, chain *nftables.Chain, condition []expr.Any, statements ...expr.Any) {
	l.rule(c, chain, slices.Concat(condition, statements)...)
}

// Helpers that build rule expressions.

func saddr(reg uint32) expr.Any {
	return &expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4}
}

func daddr(reg uint32) expr.Any {
	return &expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: 16, Len: 4}
}

func dport(reg uint32) expr.Any {
	return &expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}
}

func l4proto(reg uint32) expr.Any { return &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg} }

// setScratch saves a value for the following rules. It stores the value in the packet's priority
// field, because the kernel recomputes that field for forwarded packets. The packet mark cannot be
// used, because other programs route by it. clearScratch resets the value afterwards.
func setScratch() expr.Any {
	return &expr.Meta{Key: expr.MetaKeyPRIORITY, Register: reg0, SourceRegister: true}
}

func loadScratch(reg uint32) expr.Any { return &expr.Meta{Key: expr.MetaKeyPRIORITY, Register: reg} }

// clearScratch resets the value that setScratch saved.
func clearScratch() []expr.Any {
	return []expr.Any{&expr.Immediate{Register: reg0, Data: number(0)}, setScratch()}
}

func loadConn(reg uint32) expr.Any { return &expr.Ct{Key: expr.CtKeyMARK, Register: reg} }

func setConn() expr.Any { return &expr.Ct{Key: expr.CtKeyMARK, Register: reg0, SourceRegister: true} }

// hasMark matches the connections whose mark has a value in the given bits.
func hasMark(bits, value uint32) []expr.Any {
	return []expr.Any{loadConn(reg0), mask(4, number(bits)), equal(number(value)...)}
}

// addFlag sets a bit in the connection's mark.
func addFlag(flag uint32) []expr.Any {
	set := &expr.Bitwise{SourceRegister: reg0, DestRegister: reg0, Len: 4, Mask: number(^flag), Xor: number(flag)}
	return []expr.Any{loadConn(reg0), set, setConn()}
}

func setPacketMark(mark uint32) []expr.Any {
	return []expr.Any{&expr.Immediate{Register: reg0, Data: number(mark)}, &expr.Meta{Key: expr.MetaKeyMARK, Register: reg0, SourceRegister: true}}
}

func isNew() []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitNEW)), notEqual(number(0)...)}
}

func isTranslated() []expr.Any {
	return []expr.Any{&expr.Ct{Key: expr.CtKeySTATUS, Register: reg0}, mask(4, number(statusDNAT)), notEqual(number(0)...)}
}

func isSYN() []expr.Any {
	const syn, ack = 0x02, 0x10
	flags := &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: 13, Len: 1}
	return []expr.Any{l4proto(reg0), equal(byte(TCP)), flags, mask(1, []byte{syn | ack}), equal(syn)}
}

// fromHost matches the packets whose source is one of the host's addresses.
func fromHost() []expr.Any {
	return []expr.Any{&expr.Fib{Register: reg0, ResultADDRTYPE: true, FlagSADDR: true}, equal(number(unix.RTN_LOCAL)...)}
}

func sourceIn(p netip.Prefix) []expr.Any {
	return append([]expr.Any{saddr(reg0)}, within(p, expr.CmpOpEq)...)
}

func sourceNotIn(p netip.Prefix) []expr.Any {
	return append([]expr.Any{saddr(reg0)}, within(p, expr.CmpOpNeq)...)
}

func destinationIn(p netip.Prefix) []expr.Any {
	return append([]expr.Any{daddr(reg0)}, within(p, expr.CmpOpEq)...)
}

func inputLink() expr.Any { return &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0} }

// translateSourceTo translates a connection's source to the address in reg0.
func translateSourceTo() expr.Any {
	return &expr.NAT{Type: expr.NATTypeSourceNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: reg0}
}

func equal(b ...byte) expr.Any { return &expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: b} }

func notEqual(b ...byte) expr.Any { return &expr.Cmp{Op: expr.CmpOpNeq, Register: reg0, Data: b} }

func mask(n int, bits []byte) expr.Any {
	return &expr.Bitwise{SourceRegister: reg0, DestRegister: reg0, Len: uint32(n), Mask: bits, Xor: make([]byte, n)}
}

func inSet(s *nftables.Set) expr.Any { return membership(s, false) }

func notIn(s *nftables.Set) expr.Any { return membership(s, true) }

// membership panics if s is a map. Linux 6.1 rejects such a rule, and a test on a later kernel would pass.
func membership(s *nftables.Set, invert bool) expr.Any {
	if s.IsMap {
		panic("test for membership in the map " + s.Name)
	}
	return &expr.Lookup{SourceRegister: reg0, SetName: s.Name, SetID: s.ID, Invert: invert}
}

func mapTo(s *nftables.Set) expr.Any {
	return &expr.Lookup{SourceRegister: reg0, DestRegister: reg0, IsDestRegSet: true, SetName: s.Name, SetID: s.ID}
}

func verdictMap(s *nftables.Set) expr.Any {
	return &expr.Lookup{SourceRegister: reg0, DestRegister: 0, IsDestRegSet: true, SetName: s.Name, SetID: s.ID}
}

func drop() expr.Any          { return &expr.Verdict{Kind: expr.VerdictDrop} }
func accept() expr.Any        { return &expr.Verdict{Kind: expr.VerdictAccept} }
func returnVerdict() expr.Any { return &expr.Verdict{Kind: expr.VerdictReturn} }

func verdictTo(kind expr.VerdictKind, c *nftables.Chain) expr.Any {
	return &expr.Verdict{Kind: kind, Chain: c.Name}
}

// within compares the address in reg0 with a prefix.
func within(p netip.Prefix, op expr.CmpOp) []expr.Any {
	b := p.Masked().Addr().As4()
	m := [4]byte{}
	for i := range p.Bits() {
		m[i/8] |= 1 << (7 - i%8)
	}
	return []expr.Any{mask(4, m[:]), &expr.Cmp{Op: op, Register: reg0, Data: b[:]}}
}

// hasPorts matches only TCP and UDP, since a port translation needs a port.
func hasPorts() []expr.Any {
	return []expr.Any{l4proto(reg0), &expr.Range{Op: expr.CmpOpEq, Register: reg0, FromData: []byte{byte(TCP)}, ToData: []byte{byte(UDP)}}}
}

// translateEndpoint sends a connection to the endpoint in a slot.
func translateEndpoint(slot expr.Any, eps *nftables.Set) []expr.Any {
	return []expr.Any{
		loadConn(reg0), slot, mapTo(eps),
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: reg0, RegProtoMin: reg1, Specified: true},
	}
}

// number encodes a mark or a count in host byte order.
func number(n uint32) []byte { return binaryutil.NativeEndian.PutUint32(n) }
