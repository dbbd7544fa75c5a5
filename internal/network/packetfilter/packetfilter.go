// Package packetfilter predicts what a host's firewall does with a packet. It reads the rules as
// iptables-save and nft print them, so it also covers the programs that write such rules: ufw,
// firewalld and Docker.
package packetfilter

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Anywhere stands for an address that no rule singles out.
var Anywhere = netip.PrefixFrom(netip.IPv4Unspecified(), 0)

// A Packet is the first IPv4 packet of a connection. A rule matches From or To only if it covers the
// whole prefix.
type Packet struct {
	Forwarded  bool   // otherwise the packet is for the host itself
	In, Out    string // interfaces; empty if unknown
	From, To   netip.Prefix
	Protocol   string // tcp or udp
	Port       uint16 // the destination; 0 stands for a port that no rule singles out
	Translated bool   // the host has changed the destination
	// Original is the destination before the translation. Its address is invalid if it is unknown.
	Original netip.AddrPort
}

// A Verdict is the fate of a packet.
type Verdict int

const (
	Passes Verdict = iota
	// Unsure means that the packet passes only if it meets a condition that this package cannot
	// evaluate.
	Unsure
	Blocked
)

// A Filter is a base chain, with the chains that it can jump to. A packet must pass all filters.
type Filter struct {
	Program string // nft, iptables or iptables-legacy
	Table   string // for nft, with its family
	Chain   string
	Forward bool // it sees forwarded packets, and not those for the host

	drops  bool // its policy
	chains map[string][]rule
}

type action int

const (
	proceed action = iota
	accept
	drop
	leave // return to the calling chain
	jump
	goTo
)

type rule struct {
	conditions []condition
	action     action
	target     string   // the chain of jump and goTo
	ports      []string // the destination ports and port ranges that the rule names

	text     string // identifies the rule for a user
	position int    // in its chain, from 0
	// The addresses that the rule names.
	sources, destinations []string
	doubt                 doubt
}

// A doubt describes the conditions of a rule that this package cannot evaluate.
type doubt struct {
	general   bool // some are independent of the packet's destination
	specific  bool // some may depend on it
	rare      bool // an arbitrary client does not meet them all
	delegates bool // a program or a map decides about the packet
}

// addUnknown adds a condition that this package cannot evaluate.
func (r *rule) addUnknown(isGeneral, isRare bool) {
	r.conditions = append(r.conditions, unknown)
	r.doubt.general = r.doubt.general || isGeneral
	r.doubt.specific = r.doubt.specific || !isGeneral
	r.doubt.rare = r.doubt.rare || isRare
}

// delegate makes a rule pass packets to something that may accept or drop them.
func (r *rule) delegate() {
	r.action = accept
	r.doubt.delegates = true
	r.addUnknown(false, true)
}

type match int

const (
	matches match = iota
	mayMatch
	differs
)

type condition func(Packet) match

func unknown(Packet) match { return mayMatch }

func matchIf(ok bool) match {
	if ok {
		return matches
	}
	return differs
}

func (c condition) negated() condition {
	return func(p Packet) match { return differs - c(p) }
}

func (r rule) match(p Packet) match {
	result := matches
	for _, c := range r.conditions {
		result = max(result, c(p))
	}
	return result
}

// Trace follows a packet through the filter. It assumes that a rule does not drop the packet for an
// unknown condition, such as a rate limit or a list of banned addresses.
func (f Filter) Trace(p Packet) Verdict {
	accepts := func(explore bool) bool {
		o := f.run(f.Chain, p, explore, 0)
		return o.accepted || o.returned && !f.drops
	}
	switch {
	case p.Forwarded != f.Forward || accepts(false):
		return Passes
	case accepts(true):
		return Unsure
	}
	return Blocked
}

// An outcome lists the ways in which a packet can leave a chain without being dropped.
type outcome struct{ accepted, returned bool }

// maxJumps is the kernel's limit on nested nftables chains.
const maxJumps = 16

// run evaluates a chain. With explore, it follows both branches of a rule that may match. Otherwise
// it skips such a rule.
func (f Filter) run(chain string, p Packet, explore bool, depth int) outcome {
	if depth > maxJumps {
		return outcome{accepted: explore}
	}

	var o outcome
	for _, r := range f.chains[chain] {
		m := r.match(p)
		if m == differs || m == mayMatch && !explore {
			continue
		}

		continues := false
		switch r.action {
		case proceed:
			continues = true
		case accept:
			o.accepted = true
		case leave:
			o.returned = true
		case jump, goTo:
			inner := f.run(r.target, p, explore, depth+1)
			o.accepted = o.accepted || inner.accepted
			o.returned = o.returned || inner.returned && r.action == goTo
			continues = inner.returned && r.action == jump
		}
		if m == matches && !continues {
			return o
		}
	}

	o.returned = true
	return o
}

// Has reports whether the filter's table has a chain.
func (f Filter) Has(chain string) bool {
	_, ok := f.chains[chain]
	return ok
}

// Accepting returns the filter as it would be if these chains accepted every packet.
func (f Filter) Accepting(chains ...string) Filter {
	f.chains = maps.Clone(f.chains)
	for _, chain := range chains {
		f.chains[chain] = []rule{{action: accept}}
	}
	return f
}

// IgnoringSource returns the filter without the rules that name a source.
func (f Filter) IgnoringSource(source netip.Prefix) Filter {
	f.chains = maps.Clone(f.chains)
	for name, rules := range f.chains {
		f.chains[name] = slices.DeleteFunc(slices.Clone(rules), func(r rule) bool { return slices.Contains(r.sources, source.String()) })
	}
	return f
}

// DefaultPosition returns the position, from 0, of the first rule of the base chain that belongs to
// the firewall's default: it and the rules after it only log and drop what no other rule has matched.
// It returns false if the chain's policy is the only default.
func (f Filter) DefaultPosition() (int, bool) {
	rules := f.chains[f.Chain]
	i := slices.IndexFunc(rules, func(r rule) bool { return f.dropsAll(r, 0) || slices.Contains(ufwDefaults, r.target) })
	end := i
	if i < 0 {
		end = len(rules)
	}
	for end > 0 && rules[end-1].logsAll() && (i >= 0 || f.drops) {
		end--
	}

	if end == len(rules) {
		return 0, false
	}
	return rules[end].position, true
}

// ufwDefaults are the chains with which ufw applies its default policy.
var ufwDefaults = []string{"ufw-after-logging-forward", "ufw-reject-forward"}

// logsAll reports whether a rule has no verdict, and no condition except a rate limit.
func (r rule) logsAll() bool {
	onlyLimits := r.doubt == doubt{general: true} && len(r.conditions) == 1
	return r.action == proceed && (len(r.conditions) == 0 || onlyLimits)
}

// dropsAll reports whether a rule drops every packet, directly or through a chain that only logs it first.
func (f Filter) dropsAll(r rule, depth int) bool {
	if len(r.conditions) > 0 || depth > maxJumps || r.target == DockerUser {
		return false
	}
	if r.action != jump && r.action != goTo {
		return r.action == drop
	}

	inner := f.chains[r.target]
	i := slices.IndexFunc(inner, func(r rule) bool { return r.action != proceed })
	return i >= 0 && f.dropsAll(inner[i], depth+1)
}

// HasRuleFor reports whether a rule names the packet's port, and accepts or drops that port for some
// address or interface.
func (f Filter) HasRuleFor(p Packet) bool {
	if p.Forwarded != f.Forward {
		return false
	}

	visited := map[string]bool{}
	var search func(chain string) bool
	search = func(chain string) bool {
		if visited[chain] {
			return false
		}
		visited[chain] = true

		return slices.ContainsFunc(f.chains[chain], func(r rule) bool {
			if r.action == jump || r.action == goTo {
				return search(r.target)
			}
			portOnly := Packet{Protocol: p.Protocol, Port: p.Port}
			return r.action != proceed && slices.Contains(r.ports, strconv.Itoa(int(p.Port))) && r.match(portOnly) != differs
		})
	}
	return search(f.Chain)
}

// A field is a property of a packet. It compares the property with a value in a rule's syntax.
type field func(p Packet, value string) match

// oneOf returns the condition that the field has one of the values.
func (f field) oneOf(values ...string) condition {
	return func(p Packet) match {
		result := differs
		for _, value := range values {
			result = min(result, f(p, value))
		}
		return result
	}
}

func source(p Packet, value string) match      { return matchAddress(p.From, value) }
func destination(p Packet, value string) match { return matchAddress(p.To, value) }
func input(p Packet, value string) match       { return matchInterface(p.In, value) }
func output(p Packet, value string) match      { return matchInterface(p.Out, value) }

// original applies a field to the packet as it was before the translation.
func original(f field) field {
	return func(p Packet, value string) match {
		if !p.Translated {
			return f(p, value)
		}
		if p.Original.Port() == 0 {
			return mayMatch
		}

		p.Port = p.Original.Port()
		p.To = netip.PrefixFrom(p.Original.Addr(), p.Original.Addr().BitLen())
		return f(p, value)
	}
}

// matchAddress accepts an address, a prefix or a range.
func matchAddress(have netip.Prefix, value string) match {
	if !have.IsValid() {
		return mayMatch
	}
	if prefix, err := netip.ParsePrefix(value); err == nil {
		return matchIf(prefix.Bits() <= have.Bits() && prefix.Contains(have.Addr()))
	}

	from, to := bounds(value)
	low, errLow := netip.ParseAddr(from)
	high, errHigh := netip.ParseAddr(to)
	if errLow != nil || errHigh != nil {
		return mayMatch
	}
	return matchIf(have.IsSingleIP() && low.Compare(have.Addr()) <= 0 && have.Addr().Compare(high) <= 0)
}

// bounds splits LOW-HIGH. A single value is both bounds.
func bounds(value string) (low, high string) {
	if low, high, ok := strings.Cut(value, "-"); ok {
		return low, high
	}
	return value, value
}

func matchInterface(have, value string) match {
	if have == "" {
		return mayMatch
	}
	if prefix := strings.TrimRight(value, "+*"); prefix != value {
		return matchIf(strings.HasPrefix(have, prefix))
	}
	return matchIf(have == value)
}

func protocol(p Packet, value string) match {
	number := map[string]string{"tcp": "6", "udp": "17"}[p.Protocol]
	return matchIf(value == p.Protocol || value == number)
}

func port(p Packet, value string) match {
	from, to := bounds(value)
	low, errLow := strconv.Atoi(from)
	high, errHigh := strconv.Atoi(to)
	if errLow != nil || errHigh != nil {
		return mayMatch
	}
	return matchIf(low <= int(p.Port) && int(p.Port) <= high)
}

// connection is the state or status in connection tracking.
func connection(p Packet, value string) match {
	return matchIf(strings.EqualFold(value, "new") || p.Translated && strings.EqualFold(value, "dnat"))
}

func destinationType(p Packet, value string) match {
	if p.Forwarded {
		return matchIf(strings.EqualFold(value, "unicast"))
	}
	return matchIf(strings.EqualFold(value, "local"))
}

// always returns a field that has the same value in every packet.
func always(have string) field {
	return func(_ Packet, value string) match { return matchIf(value == have) }
}
