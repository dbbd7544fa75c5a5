package scheduling

import (
	"fmt"
	"slices"
	"strings"
)

// limit is one inter-Pod rule, prepared for a class. It counts the matching Pods in each topology
// domain. The counts are updated as the Pods of the class are placed.
type limit struct {
	filter Filter // the filter under which it rejects nodes
	soft   bool   // the rule only penalizes nodes, and never rejects them
	rule   *AffinityTerm
	axis   *axis
	counts []int32 // by domain
	self   int32   // count increment for each placed Pod of the class

	weight    int32 // weight of a preference
	fromPeers bool  // the preference comes from Pods that are already placed
	spread    *Spread
	minCount  minCount
}

// minCount is the lowest count among the domains that a spread compares.
type minCount struct {
	eligible []bool // by domain: whether the spread compares the domain
	count    int32
	domains  int  // number of domains with that count
	zero     bool // fewer domains than MinDomains, so the minimum is 0
}

func (f *minCount) find(counts []int32) {
	var lowest int32
	domains := 0
	for domain, eligible := range f.eligible {
		switch n := counts[domain]; {
		case !eligible:
		case domains == 0 || n < lowest:
			lowest = n
			domains = 1
		case n == lowest:
			domains++
		}
	}
	f.count = lowest
	f.domains = domains
}

// skew returns a domain's skew after one more Pod is placed in it.
func (l *limit) skew(domain int32) int32 {
	if l.minCount.zero {
		return l.counts[domain] + l.self
	}
	return l.counts[domain] + l.self - l.minCount.count
}

// allows reports whether one more Pod may be placed in a domain; -1 means no domain. first is true
// for the first Pod of a group with affinity to itself.
func (l *limit) allows(domain int32, first bool) bool {
	switch {
	case l.soft:
		return true
	case l.filter == Near:
		return domain >= 0 && (first || l.counts[domain] > 0)
	case l.spread != nil:
		return domain >= 0 && l.skew(domain) <= l.spread.MaxSkew
	}
	return domain < 0 || l.counts[domain] == 0
}

// Penalties of a soft spread constraint. skewPenalty applies for each Pod beyond MaxSkew, and
// noDomainPenalty applies to a node without the topology label.
const (
	skewPenalty     = 100
	noDomainPenalty = 10_000
)

// penalty returns the penalty of a domain, on the scale of [Shape.penalty].
func (l *limit) penalty(domain int32) int64 {
	switch {
	case !l.soft:
	case l.spread != nil && domain < 0:
		return noDomainPenalty
	case l.spread != nil:
		return skewPenalty * int64(max(0, l.skew(domain)-l.spread.MaxSkew))
	case l.weight > 0 && (domain < 0 || l.counts[domain] == 0):
		return int64(l.weight)
	case l.weight < 0 && domain >= 0:
		return int64(-l.weight) * int64(l.counts[domain])
	}
	return 0
}

// limits holds the limits of the current class.
type limits struct {
	all []limit
	// Each limit is in one of two scopes: it applies either to individual nodes, or equally to all
	// nodes in a cell.
	node, cell scope
	first      bool    // no Pod matches the class's affinity yet, so its first Pod may go anywhere
	counts     []int32 // backing array of the counts, reused by the next class
	// parked holds the nodes that a spread rejects until other domains catch up.
	parked []parkedNode
	raised bool // a spread's minimum has increased
}

type parkedNode struct {
	heap int
	entry
}

// scope is a subset of a class's limits.
type scope struct{ hard, soft []*limit }

// allows reports whether the hard limits in sc allow one more Pod of the class on a node.
func (s *limits) allows(sc *scope, slot int32) bool {
	for _, l := range sc.hard {
		if !l.allows(l.axis.domain[slot], s.first) {
			return false
		}
	}
	return true
}

// penalty returns a node's total penalty from the scope's soft limits.
func (s *scope) penalty(slot int32) (sum int64) {
	for _, l := range s.soft {
		sum += l.penalty(l.axis.domain[slot])
	}
	return sum
}

// assign puts each limit into its scope.
func (s *limits) assign() {
	for i := range s.all {
		l := &s.all[i]
		sc := &s.cell
		if l.axis.single {
			sc = &s.node
		}
		if l.soft {
			sc.soft = append(sc.soft, l)
		} else {
			sc.hard = append(sc.hard, l)
		}
	}
}

// sum aggregates per-slot counts by the domains of an axis. The result is valid until the next
// class.
func (s *limits) sum(a *axis, bySlot []int32) []int32 {
	used := len(s.counts)
	s.counts = append(s.counts, make([]int32, a.size)...)
	out := s.counts[used:]
	for slot, n := range bySlot[:min(len(bySlot), len(a.domain))] {
		if n != 0 && a.domain[slot] >= 0 {
			out[a.domain[slot]] += n
		}
	}
	return out
}

// failed returns the filters under which the limits reject a node.
func (s *limits) failed(slot int32) (out filterSet) {
	for i := range s.all {
		l := &s.all[i]
		switch domain := l.axis.domain[slot]; {
		case l.allows(domain, s.first):
		case domain < 0 && l.spread != nil:
			out |= 1 << Unspread
		default:
			out |= 1 << l.filter
		}
	}
	return out
}

// peerPenalty returns a node's penalty from the preferences of placed Pods.
func (s *limits) peerPenalty(slot int32) (sum int64) {
	for i := range s.all {
		if l := &s.all[i]; l.fromPeers {
			sum += l.penalty(l.axis.domain[slot])
		}
	}
	return sum
}

// placed counts one more Pod of the class.
func (s *limits) placed(slot int32) {
	s.first = false
	for i := range s.all {
		l := &s.all[i]
		domain := l.axis.domain[slot]
		if l.self == 0 || domain < 0 {
			continue
		}
		l.counts[domain] += l.self
		if f := &l.minCount; l.spread != nil && f.eligible[domain] && l.counts[domain] == f.count+1 {
			f.domains--
			if f.domains == 0 {
				f.find(l.counts)
				s.raised = true
			}
		}
	}
}

// limit computes the inter-Pod limits of p's class.
func (c *chooser) limit(p *Pod) {
	l := &c.limits
	v := c.view
	*l = limits{all: l.all[:0], parked: l.parked[:0], counts: l.counts[:0]}
	if !c.hasPeerRules || p.Labels == nil {
		return
	}
	own := &boundRules{}
	if r := p.Shape.Rules; r.hasPeerRules() {
		own = v.bind(r, p.Labels)
	}
	for _, g := range v.groupsOf(p.Labels) {
		for _, h := range g.holders {
			c.addPeerLimit(h, own)
		}
	}
	if p.Shape.Rules.hasPeerRules() {
		c.addOwnLimits(p.Shape, own, v.groupsOf(p.Labels))
	}
	l.assign()
}

// addPeerLimit adds a limit for a rule of placed Pods that selects the Pods of the class. Those
// Pods may have the same rule, in which case they add to its counts as they are placed.
func (c *chooser) addPeerLimit(h *holders, own *boundRules) {
	out := limit{filter: Repelled, soft: h.weight != 0, fromPeers: h.weight != 0, weight: h.weight}
	for _, held := range own.holds {
		if held == h && out.soft { // for a hard rule, the class's own limit keeps its Pods apart
			out.self++
		}
	}
	if h.total > 0 || out.self > 0 {
		out.rule = &AffinityTerm{Topology: h.topology}
		out.axis = c.view.axis(h.topology)
		out.counts = c.limits.sum(out.axis, h.counts)
		c.limits.all = append(c.limits.all, out)
	}
}

// addOwnLimits adds the class's own rules. memberOf lists the groups that its Pods belong to.
func (c *chooser) addOwnLimits(s *Shape, b *boundRules, memberOf []*group) {
	l := &c.limits
	r := s.Rules
	newLimit := func(filter Filter, rule *AffinityTerm, g *group) limit {
		out := limit{filter: filter, rule: rule, axis: c.view.axis(rule.Topology)}
		if slices.Contains(memberOf, g) {
			out.self = 1
		}
		return out
	}
	add := func(out limit, g *group) {
		out.counts = l.sum(out.axis, g.counts)
		l.all = append(l.all, out)
	}
	for i := range r.Near {
		near := newLimit(Near, &r.Near[i], b.near)
		l.first = near.self == 1 && !slices.ContainsFunc(b.near.counts, func(n int32) bool { return n > 0 })
		add(near, b.near)
	}
	for i := range r.Apart {
		add(newLimit(Apart, &r.Apart[i], b.apart[i]), b.apart[i])
	}
	for i := range r.Weighted {
		preferred := newLimit(Near, &r.Weighted[i].AffinityTerm, b.preferred[i])
		preferred.soft = true
		preferred.weight = r.Weighted[i].Weight
		add(preferred, b.preferred[i])
	}
	for i := range r.Spreads {
		spread := newLimit(Skewed, &r.Spreads[i].AffinityTerm, b.spread[i])
		spread.soft = r.Spreads[i].Soft
		spread.spread = &r.Spreads[i]
		c.countSpread(s, &spread, b.spread[i])
		l.all = append(l.all, spread)
	}
}

// countSpread counts the matching Pods on the nodes that a spread compares.
func (c *chooser) countSpread(s *Shape, l *limit, g *group) {
	d := c.domains(s, l.spread)
	l.counts = c.limits.sum(&d.counted, g.counts)
	l.minCount.eligible = d.eligible
	l.minCount.zero = d.n < l.spread.MinDomains
	l.minCount.find(l.counts)
}

// compares reports whether a spread constraint includes a node in its counts. A node that is down
// or cordoned is excluded, because its Pods must run elsewhere.
func (d *Spread) compares(n *Node, s *Shape, byLabels filterSet) bool {
	return n.Ready && !n.Leaving && (!n.Cordoned || !n.Drained && s.tolerates(TaintUnschedulable)) &&
		(d.AllNodes || byLabels == 0) && (!d.Tolerated || s.untoleratedTaint(n) == nil)
}

// detail describes the rules that reject nodes under filter f.
func (s *limits) detail(f Filter, own *Labels) string {
	var out []string
	for i := range s.all {
		l := &s.all[i]
		if l.soft {
			continue
		}
		switch {
		case f == Unspread && l.spread != nil:
			if l.axis.size == 0 {
				out = append(out, "no node has the label "+l.rule.Topology)
			} else {
				out = append(out, "needs the label "+l.rule.Topology)
			}
		case f != l.filter:
		case f == Repelled:
			out = append(out, "they must not be "+within(l.rule.Topology)+" as this Pod")
		default:
			out = append(out, l.text(own))
		}
	}
	slices.Sort(out)
	return strings.Join(slices.Compact(out), ", ")
}

func (l *limit) text(own *Labels) string {
	pods := "any Pod"
	if sel, ok := l.rule.Peers.resolve(own); !ok {
		pods = "a matching Pod, but the rule has no labelSelector, so it matches no Pod"
	} else if len(sel.labels) > 0 {
		pods = "Pods with " + matchText(sel.labels)
	}
	switch l.filter {
	case Near:
		return "it must be " + within(l.rule.Topology) + " as " + pods
	case Apart:
		return "it must not be " + within(l.rule.Topology) + " as " + pods
	}
	return fmt.Sprintf("%s may differ by at most %d in the number of %s", domainsText(l.rule.Topology), l.spread.MaxSkew, pods)
}

// within describes the scope of a topology key.
func within(topology string) string {
	switch topology {
	case "kubernetes.io/hostname":
		return "on the same node"
	case "topology.kubernetes.io/zone":
		return "in the same zone"
	}
	return "on nodes with the same " + topology
}

func domainsText(topology string) string {
	switch topology {
	case "kubernetes.io/hostname":
		return "nodes"
	case "topology.kubernetes.io/zone":
		return "zones"
	}
	return "values of " + topology
}
