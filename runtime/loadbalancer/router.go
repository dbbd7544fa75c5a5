package loadbalancer

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// hostOnlyRanges are the loopback and link-local ranges, which the router must not connect to.
var hostOnlyRanges = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("169.254.0.0/16")}

// routerRules adds the rules for the connections from Config.Router.
func (l *layout) routerRules(c *nftables.Conn, cfg Config) {
	router := addrKey(cfg.Router)
	from := func(rest ...[]expr.Any) []expr.Any {
		return append([]expr.Any{saddr(reg0), equal(router...)}, slices.Concat(rest...)...)
	}

	// Pods and other hosts can reach the router's address only through a frontend.
	l.rule(c, l.guard, daddr(reg0), equal(router...), &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0}, notEqual(linkKey("lo")...), drop())
	// Skip destination NAT for the router's connections. Otherwise a backend whose address is a
	// node port would give the router's access to another Service's Pods.
	l.rule(c, l.out, from([]expr.Any{accept()})...)

	for _, p := range hostOnlyRanges {
		l.rule(c, l.output, from(isNew(), destinationIn(p), []expr.Any{verdictTo(expr.VerdictGoto, l.refuse)})...)
	}
	l.rule(c, l.output, from(isNew(), []expr.Any{daddr(reg0), inSet(l.isolatedIn), verdictTo(expr.VerdictJump, l.ingress)})...)

	l.rule(c, l.post, from(destinationIn(cfg.Pods), []expr.Any{saddr(reg0), mapTo(l.routerSource), translateSourceTo()})...)
	l.rule(c, l.post, from([]expr.Any{&expr.Masq{}})...)
}
