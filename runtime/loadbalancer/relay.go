package loadbalancer

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/network"
)

// Relay describes the process that passes connections from sockets of the host to frontends. It connects
// from the address of its client, so the frontend, the policies and the endpoint treat it like that client.
type Relay struct {
	// User identifies the relay's sockets. If it is 0, there is no relay.
	User uint32
	// Held receives the connections that Closures.Accepted selects.
	Held netip.AddrPort
}

var loopbackRange = netip.MustParsePrefix("127.0.0.0/8")

func (r Relay) ownsSocket() []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeySKUID, Register: reg0}, equal(number(r.User)...)}
}

// flagRefusal returns the rule that lets the refusal of a connection reach the relay.
func (r Relay) flagRefusal() []expr.Any {
	return append(r.ownsSocket(), &expr.Immediate{Register: reg0, Data: number(markPreserve | flagRelayed)}, setConn())
}

// relayRules adds the rules for Config.Relay.
func (l *layout) relayRules(c *nftables.Conn, cfg Config) {
	l.ruleIf(c, l.relayGate, cfg.Relay.ownsSocket(), returnVerdict())
	l.ruleIf(c, l.output, slices.Concat(isNew(), cfg.Relay.ownsSocket()), verdictTo(expr.VerdictJump, l.relayOut))
	l.relayConnectionRules(c)

	toRelay := append(hasMark(markAnyKindMask|flagRelayed, markAnyKind|flagRelayed), direction(), equal(fromServer))
	l.ruleIf(c, l.replies, toRelay, setPacketMark(network.MarkRelayReply)...)
	l.ruleIf(c, l.reroute, toRelay, setPacketMark(network.MarkRelayRefusal)...)

	if cfg.Relay.Held.IsValid() {
		l.acceptHeldRules(c, cfg.Relay)
	}
}

// relayConnectionRules fills the chain for the first packet of the relay's own connections.
func (l *layout) relayConnectionRules(c *nftables.Conn) {
	l.ruleIf(c, l.relayOut, isTranslated(), addFlag(flagRelayed)...)

	// Without a frontend, the relay would connect to itself.
	untranslated := []expr.Any{&expr.Ct{Key: expr.CtKeySTATUS, Register: reg0}, mask(4, number(statusDNAT)), equal(number(0)...)}
	toHost := []expr.Any{&expr.Fib{Register: reg0, ResultADDRTYPE: true, FlagDADDR: true}, equal(number(unix.RTN_LOCAL)...)}
	l.ruleIf(c, l.relayOut, slices.Concat(untranslated, isSYN()), verdictTo(expr.VerdictGoto, l.refuse))
	l.ruleIf(c, l.relayOut, slices.Concat(untranslated, sourceNotIn(loopbackRange), toHost), l4proto(reg0), equal(byte(UDP)), drop())

	// Unlike the host's own connections, those of the relay's clients are subject to the policies.
	l.ruleIf(c, l.relayOut, fromHost(), returnVerdict())
	l.rule(c, l.relayOut, saddr(reg0), inSet(l.isolatedOut), verdictTo(expr.VerdictJump, l.egress))
	l.rule(c, l.relayOut, daddr(reg0), inSet(l.isolatedIn), verdictTo(expr.VerdictJump, l.ingress))
}

// acceptHeldRules adds the rules for Closures.Accepted. The relay's own connection then waits in the queue.
func (l *layout) acceptHeldRules(c *nftables.Conn, r Relay) {
	held := addrKey(r.Held.Addr())
	l.rule(c, l.guard, daddr(reg0), equal(held...), inputLink(), notEqual(linkKey("lo")...), drop())

	l.ruleIf(c, l.acceptHeld, r.ownsSocket(), returnVerdict())
	l.ruleIf(c, l.acceptHeld, isSYN(), loadConn(reg0), saddr(reg1), inSet(l.accepted), verdictTo(expr.VerdictGoto, l.offer))
	l.ruleIf(c, l.acceptHeld, slices.Concat(isSYN(), fromHost()), verdictTo(expr.VerdictGoto, l.offer))

	// If the client retransmits its SYN, the host's firewall or a policy has dropped it on its way to the relay.
	// The connection then waits in the queue itself, and so does one for which the set has no room.
	client := []expr.Any{saddr(reg0), &expr.Payload{DestRegister: reg1, Base: expr.PayloadBaseTransportHeader, Len: 2}}
	remember := &expr.Dynset{SrcRegKey: reg0, SetName: l.offered.Name, SetID: l.offered.ID, Operation: unix.NFT_DYNSET_OP_ADD}
	redirect := []expr.Any{
		&expr.Immediate{Register: reg0, Data: held}, &expr.Immediate{Register: regB, Data: binaryutil.BigEndian.PutUint16(r.Held.Port())},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: reg0, RegProtoMin: regB, Specified: true},
	}
	l.ruleIf(c, l.offer, client, inSet(l.offered), returnVerdict())
	l.rule(c, l.offer, slices.Concat(client, []expr.Any{remember}, clearScratch(), redirect)...)
}

// setRelayed updates whether a frontend serves only the relay.
func (t *Table) setRelayed(b *batch, f *frontendState, relayed bool) {
	switch {
	case relayed && !f.service.Relayed:
		b.put(t.layout.relayed, number(f.id), nil)
	case !relayed && f.service.Relayed:
		b.delete(t.layout.relayed, number(f.id), nil)
	}
}
