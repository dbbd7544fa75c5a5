package loadbalancer

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// ownLinkPrefix is the name prefix of the links of Pods and of tunnels.
const ownLinkPrefix = "sk-"

// outsideRules adds the rules for Config.PublishedOnly. They run before the destination is translated, and
// only for the first packet of a connection.
func (l *layout) outsideRules(c *nftables.Conn, cfg Config) {
	fromOutside := []expr.Any{inputLink(), notEqual([]byte(ownLinkPrefix)...), inputLink(), notEqual(linkKey("lo")...)}

	// Every node translates these addresses itself.
	for _, virtual := range []netip.Prefix{cfg.Services, replicaRange} {
		l.ruleIf(c, l.pre, slices.Concat(fromOutside, destinationIn(virtual)), drop())
	}
	l.ruleIf(c, l.pre, slices.Concat(fromOutside, destinationIn(cfg.Pods)), verdictTo(expr.VerdictJump, l.outside))

	l.rule(c, l.outside, sourceMAC(), inSet(l.nodeMACs), returnVerdict())

	// A node's MAC address is unknown at first, and one with several interfaces on a link may send from any.
	// Its own traffic must not depend on that, so it is also recognized by its source and its link.
	routedBack := []expr.Any{&expr.Fib{Register: reg0, ResultOIF: true, FlagSADDR: true, FlagIIF: true}, notEqual(number(0)...)}
	l.rule(c, l.outside, saddr(reg0), inSet(l.nodes), returnVerdict())
	l.ruleIf(c, l.outside, slices.Concat(sourceIn(cfg.Pods), routedBack), returnVerdict())
	l.rule(c, l.outside, drop())
}

func sourceMAC() expr.Any {
	return &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseLLHeader, Offset: 6, Len: 6}
}
