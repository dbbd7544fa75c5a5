package loadbalancer

import (
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/skein-dev/skein/runtime/network"
)

// tunnelsVisitors reports whether the connections of external clients take a tunnel inside the encrypted
// link. WireGuard itself accepts only the Pod addresses of a peer as sources.
func (c *Config) tunnelsVisitors() bool { return c.EncryptedLink != "" && c.TunnelLink != "" }

// visitorRules sends the connections that masqueradeExternal leaves unchanged through the TunnelLink.
func (l *layout) visitorRules(c *nftables.Conn, cfg Config) {
	toPeer := []expr.Any{daddr(reg0), mask(4, []byte{255, 255, 255, 0}), inSet(l.returning), saddr(reg0), notIn(l.nodes)}
	preserved := slices.Concat(isNew(), hasMark(markKind, markExternal), toPeer, sourceNotIn(cfg.Pods))
	tunneled := append(hasMark(markKind|flagTunneled, markExternal|flagTunneled), direction(), equal(fromClient))
	for _, chain := range []*nftables.Chain{l.replies, l.reroute} { // the latter is for the relay
		l.ruleIf(c, chain, preserved, addFlag(flagTunneled)...)
		l.ruleIf(c, chain, tunneled, setPacketMark(network.MarkVisitor)...)
	}

	// The outer packet inherits the mark, and must not be routed into the tunnel again.
	intoTunnel := []expr.Any{&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg0}, equal(linkKey(cfg.TunnelLink)...)}
	l.ruleIf(c, l.tunnelOut, intoTunnel, setPacketMark(0)...)
	l.ruleIf(c, l.tunnelOut, intoTunnel, clampMSS()...)
}

// clampMSS lowers the segment size that a SYN announces to what its route carries. The MTU of Pods leaves no
// room for the second tunnel.
func clampMSS() []expr.Any {
	const syn, maxSegmentOption = 0x02, 2
	flags := &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: 13, Len: 1}
	return []expr.Any{
		l4proto(reg0), equal(byte(TCP)), flags, mask(1, []byte{syn}), equal(syn),
		&expr.Rt{Register: reg0, Key: expr.RtTCPMSS},
		&expr.Byteorder{SourceRegister: reg0, DestRegister: reg0, Op: expr.ByteorderHton, Len: 2, Size: 2},
		&expr.Exthdr{SourceRegister: reg0, Op: expr.ExthdrOpTcpopt, Type: maxSegmentOption, Offset: 2, Len: 2},
	}
}
