package packetfilter

import (
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// A Path is a packet with the filters that it must pass.
type Path struct {
	Filters []Filter
	Packet  Packet
}

// A Decision is the fate of a packet on a Path.
type Decision struct {
	Passes bool
	// Accepted means that a rule, and not only the filters' policies, lets the packet pass.
	Accepted bool
	// Filter and Rule identify what has dropped the packet. Rule is empty for the filter's policy.
	Filter Filter
	Rule   string
}

// Decide returns the decision for an arbitrary client at the packet's source: one that is in no set of
// addresses, and stays within rate limits.
func (path Path) Decide() Decision {
	return path.decide(func(r *rule) bool { return !r.doubt.rare })
}

// decide asks holds about each rule that may match.
func (path Path) decide(holds func(*rule) bool) Decision {
	accepted := false
	for _, f := range path.Filters {
		if f.Forward != path.Packet.Forwarded {
			continue
		}

		result, text := f.follow(f.Chain, path.Packet, holds, 0)
		if result == drop || result == leave && f.drops {
			return Decision{Filter: f, Rule: text}
		}
		accepted = accepted || result == accept
	}
	return Decision{Passes: true, Accepted: accepted}
}

// follow evaluates a chain. It returns accept, leave, or drop with the text of the rule.
func (f Filter) follow(chain string, p Packet, holds func(*rule) bool, depth int) (action, string) {
	if depth > maxJumps {
		return drop, ""
	}

	for i := range f.chains[chain] {
		r := &f.chains[chain][i]
		if r.action == proceed {
			continue
		}
		m := r.match(p)
		if m == differs || m == mayMatch && !holds(r) {
			continue
		}

		switch {
		case r.action == drop || r.doubt.delegates:
			return drop, r.text
		case r.action == accept || r.action == leave:
			return r.action, ""
		}
		result, text := f.follow(r.target, p, holds, depth+1)
		if result != leave || r.action == goTo {
			return result, text
		}
	}
	return leave, ""
}

// maxCases bounds the combinations of unknown conditions that Divergence tries.
const maxCases = 1024

// Divergence returns a rule with an unknown condition that can give the same client different decisions
// on two paths, or "". A condition that does not depend on the destination has the same result on both.
func Divergence(a, b Path) string {
	type key struct {
		text string
		path int // 0 unless the result can differ between the paths
	}
	type assumptions struct {
		results map[key]bool
		last    string // the rule whose result was changed last
	}

	queue := []assumptions{{results: map[key]bool{}}}
	for cases := 0; len(queue) > 0; cases++ {
		current := queue[0]
		queue = queue[1:]
		if cases == maxCases {
			return current.last
		}

		on := func(path int) func(*rule) bool {
			return func(r *rule) bool {
				k := key{text: r.text}
				if r.doubt.specific || !r.doubt.general {
					k.path = path
				}
				if result, ok := current.results[k]; ok {
					return result
				}

				other := assumptions{results: maps.Clone(current.results), last: r.text}
				other.results[k] = r.doubt.rare
				queue = append(queue, other)
				current.results[k] = !r.doubt.rare
				return !r.doubt.rare
			}
		}
		differ := a.decide(on(1)).Passes != b.decide(on(2)).Passes
		if differ && current.last != "" {
			return current.last
		}
	}
	return ""
}

// maxAlike is how many addresses Sources takes from rules that differ only in their addresses. A list of
// banned clients can have thousands.
const maxAlike = 32

// Sources returns Anywhere and the sources that the rules name, the widest first.
func Sources(filters []Filter) []netip.Prefix {
	return namedAddresses(filters, func(r rule) []string { return r.sources })
}

// Destinations is like Sources.
func Destinations(filters []Filter) []netip.Prefix {
	return namedAddresses(filters, func(r rule) []string { return r.destinations })
}

func namedAddresses(filters []Filter, of func(rule) []string) []netip.Prefix {
	found := []netip.Prefix{Anywhere}
	alike := map[string]int{}
	for r := range rulesOf(filters) {
		for _, value := range of(r) {
			shape := strings.Replace(r.text, value, "", 1)
			prefix := parseAddresses(value)
			if prefix.Addr().Is4() && alike[shape] < maxAlike && !slices.Contains(found, prefix) {
				alike[shape]++
				found = append(found, prefix)
			}
		}
	}

	slices.SortFunc(found, netip.Prefix.Compare)
	slices.SortStableFunc(found, func(a, b netip.Prefix) int { return a.Bits() - b.Bits() })
	return found
}

// parseAddresses accepts an address, a prefix or a range. A range yields its first address.
func parseAddresses(value string) netip.Prefix {
	if prefix, err := netip.ParsePrefix(value); err == nil {
		return prefix
	}
	first, _ := bounds(value)
	addr, _ := netip.ParseAddr(first) // zero for a name
	return netip.PrefixFrom(addr, addr.BitLen())
}

// Ports returns the destination ports that the rules name, as N or LOW-HIGH.
func Ports(filters []Filter) []string {
	var ports []string
	for r := range rulesOf(filters) {
		ports = append(ports, r.ports...)
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// rulesOf yields the rules that the base chains of the filters can reach.
func rulesOf(filters []Filter) iter.Seq[rule] {
	return func(yield func(rule) bool) {
		for _, f := range filters {
			for _, r := range f.reachable(f.Chain, map[string]bool{}) {
				if !yield(r) {
					return
				}
			}
		}
	}
}

// reachable returns the rules of a chain and of those that it jumps to.
func (f Filter) reachable(chain string, visited map[string]bool) []rule {
	if visited[chain] {
		return nil
	}
	visited[chain] = true

	var rules []rule
	for _, r := range f.chains[chain] {
		rules = append(rules, r)
		if r.action == jump || r.action == goTo {
			rules = append(rules, f.reachable(r.target, visited)...)
		}
	}
	return rules
}

// CanDrop reports whether a chain, or one that it jumps to, has a rule that drops packets.
func (f Filter) CanDrop(chain string) bool {
	return slices.ContainsFunc(f.reachable(chain, map[string]bool{}), func(r rule) bool { return r.action == drop || r.doubt.delegates })
}
