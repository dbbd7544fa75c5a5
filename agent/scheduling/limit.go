package scheduling

import (
	"fmt"
	"slices"
	"strings"
)

// A limit is one rule about other Pods, ready for the Pods of a class: how many that count are in each
// part of the cluster. It is kept up to date while the class is placed.
type limit struct {
	filter Filter // by which it refuses nodes
	soft   bool   // it refuses none, and speaks against them
	rule   *Neighbourhood
	axis   *axis
	counts []int32 // by part
	self   int32   // by how much one more Pod of the class raises a count

	weight int32 // of a preference
	theirs bool  // that is one of placed Pods about the class
	spread *Spread
	fewest fewest
}

// fewest is the least count of the parts that a spread compares.
type fewest struct {
	in    []bool // parts that are compared
	count int32
	parts int  // that have it
	zero  bool // there are fewer parts than the spread wants, so it is 0
}

func (f *fewest) find(counts []int32) {
	least, parts := int32(0), 0
	for part, in := range f.in {
		switch n := counts[part]; {
		case !in:
		case parts == 0 || n < least:
			least, parts = n, 1
		case n == least:
			parts++
		}
	}
	f.count, f.parts = least, parts
}

// skew is by how much a part would have more Pods than the emptiest with one more.
func (l *limit) skew(part int32) int32 {
	if l.fewest.zero {
		return l.counts[part] + l.self
	}
	return l.counts[part] + l.self - l.fewest.count
}

// allows tells whether one more Pod may go to a part; -1 is no part. first is for a Pod that begins
// what the others of its kind want to be near.
func (l *limit) allows(part int32, first bool) bool {
	switch {
	case l.soft:
		return true
	case l.filter == Near:
		return part >= 0 && (first || l.counts[part] > 0)
	case l.spread != nil:
		return part >= 0 && l.skew(part) <= l.spread.MaxSkew
	}
	return part < 0 || l.counts[part] == 0
}

// What speaks against a node by a soft spread: for each Pod beyond what it allows, and if the node is
// in no part.
const (
	excess     = 100
	spreadless = 10_000
)

// against is what speaks against a part, in the terms of [Shape.objections].
func (l *limit) against(part int32) int64 {
	switch {
	case !l.soft:
	case l.spread != nil && part < 0:
		return spreadless
	case l.spread != nil:
		return excess * int64(max(0, l.skew(part)-l.spread.MaxSkew))
	case l.weight > 0 && (part < 0 || l.counts[part] == 0):
		return int64(l.weight)
	case l.weight < 0 && part >= 0:
		return int64(-l.weight) * int64(l.counts[part])
	}
	return 0
}

// limits are those of the class at hand.
type limits struct {
	all []limit
	// Each of them is in one of these: it concerns single nodes, or all nodes of a cell alike.
	node, cell scope
	first      bool    // no Pod is there that the class wants to be near: it begins
	counts     []int32 // the memory of their counts, which the next class uses again
	// parked are nodes that a spread refuses until others have caught up.
	parked []parkedNode
	raised bool // that may have happened
}

type parkedNode struct {
	heap int
	entry
}

// A scope is some of the limits of a class.
type scope struct{ hard, soft []*limit }

// allows tells whether one more Pod of the class may go to a node, by the limits of a scope.
func (s *limits) allows(in *scope, slot int32) bool {
	for _, l := range in.hard {
		if !l.allows(l.axis.of[slot], s.first) {
			return false
		}
	}
	return true
}

// against is what speaks against a node by the limits of the scope.
func (s *scope) against(slot int32) (sum int64) {
	for _, l := range s.soft {
		sum += l.against(l.axis.of[slot])
	}
	return sum
}

// assign puts each limit into its scope.
func (s *limits) assign() {
	for i := range s.all {
		l, in := &s.all[i], &s.cell
		if l.axis.single {
			in = &s.node
		}
		if l.soft {
			in.soft = append(in.soft, l)
		} else {
			in.hard = append(in.hard, l)
		}
	}
}

// sum counts by the parts of an axis what is counted by slot. The answer holds until the next class.
func (s *limits) sum(a *axis, on []int32) []int32 {
	used := len(s.counts)
	s.counts = append(s.counts, make([]int32, a.parts)...)
	out := s.counts[used:]
	for slot, n := range on[:min(len(on), len(a.of))] {
		if n != 0 && a.of[slot] >= 0 {
			out[a.of[slot]] += n
		}
	}
	return out
}

// failed are the filters by which limits refuse a node.
func (s *limits) failed(slot int32) (out filterSet) {
	for i := range s.all {
		l := &s.all[i]
		switch part := l.axis.of[slot]; {
		case l.allows(part, s.first):
		case part < 0 && l.spread != nil:
			out |= 1 << Unspread
		default:
			out |= 1 << l.filter
		}
	}
	return out
}

// theirs is what speaks against a node by the preferences of placed Pods.
func (s *limits) theirs(slot int32) (sum int64) {
	for i := range s.all {
		if l := &s.all[i]; l.theirs {
			sum += l.against(l.axis.of[slot])
		}
	}
	return sum
}

// placed counts one more Pod of the class.
func (s *limits) placed(slot int32) {
	s.first = false
	for i := range s.all {
		l := &s.all[i]
		part := l.axis.of[slot]
		if l.self == 0 || part < 0 {
			continue
		}
		l.counts[part] += l.self
		if f := &l.fewest; l.spread != nil && f.in[part] && l.counts[part] == f.count+1 {
			if f.parts--; f.parts == 0 {
				f.find(l.counts)
				s.raised = true
			}
		}
	}
}

// limit finds the rules about others that hold for a class.
func (c *chooser) limit(p *Pod) {
	l, v := &c.limits, c.view
	*l = limits{all: l.all[:0], parked: l.parked[:0], counts: l.counts[:0]}
	if !c.social || p.Labels == nil {
		return
	}
	own := &bound{}
	if r := p.Shape.Rules; r.social() {
		own = v.bind(r, p.Labels)
	}
	for _, g := range v.groupsOf(p.Labels) {
		for _, h := range g.holders {
			c.limitTheirs(h, own)
		}
	}
	if p.Shape.Rules.social() {
		c.limitOwn(p.Shape, own, v.groupsOf(p.Labels))
	}
	l.assign()
}

// limitTheirs adds a rule that placed Pods have about the class. Its own Pods may be among them, once
// they are placed.
func (c *chooser) limitTheirs(h *holders, own *bound) {
	out := limit{filter: Repelled, soft: h.weight != 0, theirs: h.weight != 0, weight: h.weight}
	for _, mine := range own.holds {
		if mine == h && out.soft { // the class's own rule keeps its Pods apart
			out.self++
		}
	}
	if h.total > 0 || out.self > 0 {
		out.rule, out.axis = &Neighbourhood{Topology: h.topology}, c.view.axis(h.topology)
		out.counts = c.limits.sum(out.axis, h.on)
		c.limits.all = append(c.limits.all, out)
	}
}

// limitOwn adds the rules of the class itself. mine are the groups that its Pods are in.
func (c *chooser) limitOwn(s *Shape, b *bound, mine []*group) {
	l, r := &c.limits, s.Rules
	one := func(filter Filter, rule *Neighbourhood, g *group) limit {
		out := limit{filter: filter, rule: rule, axis: c.view.axis(rule.Topology)}
		if slices.Contains(mine, g) {
			out.self = 1
		}
		return out
	}
	add := func(out limit, g *group) {
		out.counts = l.sum(out.axis, g.on)
		l.all = append(l.all, out)
	}
	for i := range r.Near {
		near := one(Near, &r.Near[i], b.near)
		l.first = near.self == 1 && !slices.ContainsFunc(b.near.on, func(n int32) bool { return n > 0 })
		add(near, b.near)
	}
	for i := range r.Apart {
		add(one(Apart, &r.Apart[i], b.apart[i]), b.apart[i])
	}
	for i := range r.Liked {
		liked := one(Near, &r.Liked[i].Neighbourhood, b.liked[i])
		liked.soft, liked.weight = true, r.Liked[i].Weight
		add(liked, b.liked[i])
	}
	for i := range r.Spreads {
		spread := one(Skewed, &r.Spreads[i].Neighbourhood, b.spread[i])
		spread.soft, spread.spread = r.Spreads[i].Soft, &r.Spreads[i]
		c.countSpread(s, &spread, b.spread[i])
		l.all = append(l.all, spread)
	}
}

// countSpread counts for a spread, on the nodes that it compares.
func (c *chooser) countSpread(s *Shape, l *limit, g *group) {
	d := c.domains(s, l.spread)
	l.counts = c.limits.sum(&d.counted, g.on)
	l.fewest.in, l.fewest.zero = d.in, d.n < l.spread.MinDomains
	l.fewest.find(l.counts)
}

// compares tells whether a spread looks at a node. One that is down or cordoned never counts: its
// Pods have to run elsewhere.
func (d *Spread) compares(n *Node, s *Shape, byLabels filterSet) bool {
	return n.Ready && !n.Leaving && (!n.Cordoned || !n.Drained && s.tolerates(TaintUnschedulable)) &&
		(d.AllNodes || byLabels == 0) && (!d.Tolerated || s.repelled(n) == nil)
}

// detail says in words what the rules want that refuse nodes by a filter.
func (s *limits) detail(f Filter, own *Labels) string {
	var out []string
	for i := range s.all {
		l := &s.all[i]
		if l.soft {
			continue
		}
		switch {
		case f == Unspread && l.spread != nil:
			if l.axis.parts == 0 {
				out = append(out, "no node has a label "+l.rule.Topology)
			} else {
				out = append(out, "needs a label "+l.rule.Topology)
			}
		case f != l.filter:
		case f == Repelled:
			out = append(out, "they must not be "+within(l.rule.Topology)+" as it")
		default:
			out = append(out, l.text(own))
		}
	}
	slices.Sort(out)
	return strings.Join(slices.Compact(out), ", ")
}

func (l *limit) text(own *Labels) string {
	who := "any Pod"
	if of, some := l.rule.Peers.of(own); !some {
		who = "no Pod at all, as it has no labelSelector"
	} else if len(of.labels) > 0 {
		who = "Pods with " + matchText(of.labels)
	}
	switch l.filter {
	case Near:
		return "it must be " + within(l.rule.Topology) + " as " + who
	case Apart:
		return "it must not be " + within(l.rule.Topology) + " as " + who
	}
	return fmt.Sprintf("%s may differ by %d in %s", partsText(l.rule.Topology), l.spread.MaxSkew, who)
}

// within says what a rule about a label of nodes looks at.
func within(topology string) string {
	switch topology {
	case "kubernetes.io/hostname":
		return "on the same node"
	case "topology.kubernetes.io/zone":
		return "in the same zone"
	}
	return "on nodes with the same " + topology
}

func partsText(topology string) string {
	switch topology {
	case "kubernetes.io/hostname":
		return "nodes"
	case "topology.kubernetes.io/zone":
		return "zones"
	}
	return "values of " + topology
}
