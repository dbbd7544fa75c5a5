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

// rules fills the chains. In no rule the result of one look-up is the key of
// another: nft cannot print those.
func (l *layout) rules(c *nftables.Conn, cfg Config) {
	l.choosing(c, cfg)
	l.leaving(c, cfg)
	l.guarding(c, cfg)
	l.policies(c, cfg)
	if cfg.returns {
		l.returnAnswers(c, cfg)
	}
}

// choosing is how a new connection finds its endpoint.
func (l *layout) choosing(c *nftables.Conn, cfg Config) {
	l.rule(c, l.refuse, l4proto(reg0), equal(byte(TCP)), &expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	l.rule(c, l.refuse, &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: 3})
	l.rule(c, l.silence, drop())
	l.rule(c, l.sticky, forget()...)
	slot := &expr.Hash{SourceRegister: regB, DestRegister: reg1, Length: 4, Modulus: stickySlots, Seed: 0x5eed, Type: expr.HashTypeJenkins}
	l.rule(c, l.sticky, slices.Concat(ported(), []expr.Any{saddr(regB)}, concatKey(slot, l.eps))...)
	l.rule(c, l.sticky, append([]expr.Any{saddr(regB)}, l.translateAddress(slot)...)...)
	l.rule(c, l.pick, loadConn(reg0), inSet(l.fenced), loadConn(reg0), highFirst(), saddr(reg1), notIn(l.clients), drop())
	l.rule(c, l.pick, loadConn(reg0), mapTo(l.counts), setNote())
	l.rule(c, l.pick, loadNote(reg0), verdictOf(l.dispatch))
	l.rule(c, l.choose, daddr(reg0), l4proto(reg1), dport(reg2), mapTo(l.svc), setConn(), to(expr.VerdictGoto, l.pick))
	l.rule(c, l.choose, daddr(reg0), mapTo(l.allPorts), setConn(), to(expr.VerdictGoto, l.pick))
	l.rule(c, l.choose, l.chooseByReplicaAddr(cfg.Services)...)
	l.rule(c, l.choose, saddr(reg0), daddr(reg1), mapTo(l.aliases), setConn(), to(expr.VerdictGoto, l.pick))
	l.rule(c, l.choose, append(append([]expr.Any{daddr(reg0)}, within(cfg.Services, expr.CmpOpEq)...), to(expr.VerdictGoto, l.refuse))...)
	l.rule(c, l.choose, append(ported(), daddr(reg0), inSet(l.floating), to(expr.VerdictGoto, l.refuse))...)
	l.rule(c, l.choose,
		&expr.Fib{Register: reg0, ResultADDRTYPE: true, FlagDADDR: true}, equal(number(unix.RTN_LOCAL)...),
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: 16, Len: 1}, differs(127),
		l4proto(reg0), dport(reg1), mapTo(l.nodeport), setConn(), to(expr.VerdictGoto, l.pick))
	l.rule(c, l.pre, to(expr.VerdictJump, l.choose))
	l.rule(c, l.out, to(expr.VerdictJump, l.choose))
}

// leaving is with whose address a packet goes on.
func (l *layout) leaving(c *nftables.Conn, cfg Config) {
	l.rule(c, l.post, l.translateSource()...)
	l.rule(c, l.post, saddr(reg0), daddr(reg1), inSet(l.hairpin), &expr.Masq{})
	l.rule(c, l.post,
		&expr.Ct{Key: expr.CtKeySTATUS, Register: reg0}, mask(4, number(1<<5)), differs(number(0)...), // translated to an endpoint
		loadConn(reg0), mask(4, number(markKind)), equal(number(markMasked)...),
		saddr(reg0), notIn(l.ours), &expr.Masq{}) // this machine's Pods are answered through it anyway
	l.outside(c, cfg)
	if cfg.TunnelLink != "" {
		l.maskTunneled(c, cfg)
	}
	out := append([]expr.Any{saddr(reg0)}, within(cfg.Pods, expr.CmpOpEq)...)
	out = append(append(out, daddr(reg0)), within(cfg.Pods, expr.CmpOpNeq)...)
	if cfg.Sealed != "" { // an answer would go back in the clear, to a machine
		sealed := []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg0}, equal(linkKey(cfg.Sealed)...), saddr(reg0)}
		l.rule(c, l.post, append(append(sealed, within(cfg.Pods, expr.CmpOpNeq)...), &expr.Masq{})...)
	} else { // which takes nothing from a Pod that comes in the clear
		out = append(out, daddr(reg0), notIn(l.nodes))
	}
	l.rule(c, l.post, append(out, &expr.Masq{})...)
}

// maskTunneled keeps Pod addresses off the network between nodes that use the tunnel. A connection
// between a Pod and the other node's own address would otherwise bypass it in one direction.
func (l *layout) maskTunneled(c *nftables.Conn, cfg Config) {
	l.rule(c, l.post, slices.Concat(
		[]expr.Any{saddr(reg0)}, within(cfg.Pods, expr.CmpOpEq),
		[]expr.Any{daddr(reg0), inSet(l.tunneled), &expr.Masq{}},
	)...)
	l.rule(c, l.post, slices.Concat(
		[]expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg0}, equal(linkKey(cfg.TunnelLink)...), saddr(reg0)}, within(cfg.Pods, expr.CmpOpNeq),
		[]expr.Any{&expr.Fib{Register: reg0, ResultADDRTYPE: true, FlagSADDR: true}, equal(number(unix.RTN_LOCAL)...), &expr.Masq{}},
	)...)
}

// podLinks begins the names of links to Pods.
const podLinks = "sk-p"

// guarding keeps out what nobody may send.
func (l *layout) guarding(c *nftables.Conn, cfg Config) {
	link := func(reg uint32) expr.Any { return &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg} }
	l.rule(c, l.guard, link(reg0), equal([]byte(podLinks)...), link(reg0), saddr(regB), notIn(l.here), drop())
	if cfg.Sealed != "" {
		bare := []expr.Any{link(reg0), differs([]byte(podLinks)...), link(reg0), differs(linkKey("lo")...), link(reg0), differs(linkKey(cfg.Sealed)...), saddr(reg0)}
		l.rule(c, l.guard, append(append(bare, within(cfg.Pods, expr.CmpOpEq)...), drop())...)
	}
	if cfg.Resolver.IsValid() {
		l.resolving(c, cfg.Resolver.As4())
	}
	if cfg.Tunnel > 0 {
		l.rule(c, l.input, l4proto(reg0), equal(byte(UDP)), dport(reg0), equal(binaryutil.BigEndian.PutUint16(cfg.Tunnel)...), saddr(reg0), notIn(l.nodes), drop())
		// A Pod's packets to a node may be masqueraded, and would then pass that node's rule above.
		l.rule(c, l.forward, link(reg0), equal([]byte(podLinks)...), l4proto(reg0), equal(byte(UDP)), dport(reg0), equal(binaryutil.BigEndian.PutUint16(cfg.Tunnel)...),
			daddr(reg0), inSet(l.nodes), drop())
	}
	l.rule(c, l.forward,
		&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)), differs(number(0)...), accept())
	// What belongs to no connection that the kernel knows, such as a late answer, it does
	// not translate: whoever got that from an address that it never spoke to would end the
	// connection that it has.
	lost := []expr.Any{&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitINVALID)), differs(number(0)...), saddr(reg0)}
	lost = append(append(lost, within(cfg.Pods, expr.CmpOpEq)...), drop())
	for _, chain := range []*nftables.Chain{l.forward, l.input} {
		l.rule(c, chain, lost...)
	}
	for _, chain := range []*nftables.Chain{l.forward, l.input} { // those to this machine take the same room
		l.rule(c, chain,
			&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitNEW)), differs(number(0)...),
			saddr(reg0), inSet(l.ours), saddr(reg0),
			&expr.Dynset{SrcRegKey: reg0, SetName: l.conns.Name, SetID: l.conns.ID, Operation: uint32(unix.NFT_DYNSET_OP_ADD), Exprs: []expr.Any{&expr.Connlimit{Count: maxTracked, Flags: expr.NFT_CONNLIMIT_F_INV}}},
			drop())
	}
}

// resolving lets this machine and its Pods ask the resolver, and nobody else, and them
// nothing else at its address. Questions are not tracked: a flood of them would fill
// the kernel's table of connections, which is one for all.
func (l *layout) resolving(c *nftables.Conn, resolver [4]byte) {
	link := func() expr.Any { return &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0} }
	asked := []expr.Any{daddr(reg0), equal(resolver[:]...)}
	from := slices.Concat(asked, []expr.Any{link(), differs(linkKey("lo")...)})
	l.rule(c, l.guard, slices.Concat(from, []expr.Any{link(), differs([]byte(podLinks)...), drop()})...)
	l.rule(c, l.guard, slices.Concat(from, []expr.Any{dport(reg0), differs(0, 53), drop()})...)
	for _, chain := range []*nftables.Chain{l.guard, l.quiet} {
		l.rule(c, chain, slices.Concat(asked, []expr.Any{&expr.Notrack{}})...)
		l.rule(c, chain, saddr(reg0), equal(resolver[:]...), &expr.Notrack{})
	}
}

// policies asks of each packet of a Pod that has one whether it is let through.
func (l *layout) policies(c *nftables.Conn, cfg Config) {
	l.rule(c, l.input, &expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitNEW)), differs(number(0)...), saddr(reg0), inSet(l.shutOut), to(expr.VerdictJump, l.leave))
	l.rule(c, l.forward, saddr(reg0), inSet(l.shutOut), to(expr.VerdictJump, l.leave))
	l.rule(c, l.forward, daddr(reg0), inSet(l.shutIn), to(expr.VerdictJump, l.enter))
	for _, way := range []struct {
		chain, let *nftables.Chain
		class      *nftables.Set
		own        func(uint32) expr.Any
		peer       func(uint32) expr.Any
	}{{l.enter, l.letIn, l.classIn, daddr, saddr}, {l.leave, l.letOut, l.classOut, saddr, daddr}} {
		l.rule(c, way.chain, way.own(reg0), mapTo(way.class), setNote())
		l.rule(c, way.chain, to(expr.VerdictJump, way.let))
		l.rule(c, way.chain, forget()...)
		l.rule(c, way.let, loadNote(reg0), way.peer(reg1), inSet(l.peers), back())
		l.rule(c, way.let, append([]expr.Any{loadNote(reg0), way.peer(reg1)}, l4proto(reg2), dport(reg3), inSet(l.peerPorts), back())...)
		l.rule(c, way.let, loadNote(reg0), highFirst(), way.peer(reg1), inSet(l.nets), back())
		l.rule(c, way.let, loadNote(reg0), highFirst(), way.peer(reg1), l4proto(reg2), dport(reg3), inSet(l.netPorts), back())
		l.rule(c, way.let, drop())
	}
}

// highFirst turns a number into one of a set of ranges: those have the highest byte first.
func highFirst() expr.Any {
	return &expr.Byteorder{SourceRegister: reg0, DestRegister: reg0, Op: expr.ByteorderHton, Len: 4, Size: 4}
}

// Keys of elements. Each part fills up four bytes.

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
