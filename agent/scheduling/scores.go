package scheduling

import "math/bits"

// best3 is how many nodes a choice is explained by.
const best3 = 3

// A Score is how well a node suited a Pod when it was chosen for. The parts
// decide in this order, and less is better in each.
type Score struct {
	Node string
	// Against is what speaks against it: the weights of what the Pod prefers and does not find
	// there, of what placed Pods prefer about it, and 1000 for each taint that asks for other nodes first.
	Against int
	Theirs  int    // the part of that which comes from what placed Pods prefer
	Zone    int32  // Pods of the same owner in its zone
	Same    int32  // and on the node itself
	Full    uint16 // how much of it would be taken, of 4095; sixteenths decide, and in the end all of it
	Load    uint8  // percent, in steps, of how busy it was
	Busy    uint8  // what decides: the steps of Load, and those that its Pods count for
	Lacks   uint8  // of the images, see [MiB]
}

// A Survey is how the nodes stood when Choose first looked for room for Pods of a
// shape. They share it.
type Survey struct {
	Nodes   int
	Refused []Reason // in the order of filters, without detail; every node counts once
}

// MiB says how many of them a node had to fetch at least, 0 for less than one.
func (s *Score) MiB() int {
	if s.Lacks < 2 {
		return 0
	}
	low := 1 << (s.Lacks/2 - 1)
	return low + int(s.Lacks%2)*low/2
}

// Decided says in words what put the chosen node before the next best, empty where
// there was no other.
func (c *Choice) Decided() string {
	a, b := &c.Best[0], &c.Best[1]
	switch {
	case b.Node == "":
		return ""
	case a.Against != b.Against && a.Against-a.Theirs >= b.Against-b.Theirs:
		return "it suits best what the Pods that run already prefer"
	case a.Against != b.Against:
		return "it suits best what the Pod prefers"
	case a.Zone != b.Zone:
		return "the fewest of its siblings run in that zone"
	case a.Same != b.Same:
		return "the fewest of its siblings run there"
	case a.Full>>8 != b.Full>>8:
		return "it had the most room"
	case a.Busy != b.Busy && a.Load < b.Load:
		return "it was the least busy"
	case a.Busy != b.Busy:
		return "it had fewer Pods"
	case a.Lacks != b.Lacks:
		return "it had the most of the images"
	case a.Full != b.Full:
		return "it had a little more room"
	}
	return "the others were as good, and it won the draw"
}

// A tier is what decides between nodes before their ranks do: what speaks against them, and then
// how many Pods of the owner their zones have.
type tier int64

func tierOf(against uint16, zone int32) tier { return tier(against)<<32 | tier(zone) }

// more is a tier with so much more that speaks against it.
func (t tier) more(against int64) tier { return t + tier(min(against, 1<<30))<<32 }

func (t tier) against() int { return int(t >> 32) }
func (t tier) zone() int32  { return int32(t & 0x7fffffff) } //nolint:gosec // as it was put there

// A podium keeps the best nodes that it is shown.
type podium struct {
	n     int
	entry [best3]entry
	tier  [best3]tier
}

// open tells whether a node of a tier may still get onto it.
func (p *podium) open(t tier) bool { return p.n < best3 || t <= p.tier[best3-1] }

// show tells whether the node got onto the podium.
func (c *chooser) show(e entry, t tier) bool {
	p := &c.podium
	at := p.n
	for at > 0 && (t < p.tier[at-1] || t == p.tier[at-1] && c.before(&e, &p.entry[at-1])) {
		at--
	}
	if at == best3 {
		return false
	}
	p.n = min(p.n+1, best3)
	for i := p.n - 1; i > at; i-- {
		p.entry[i], p.tier[i] = p.entry[i-1], p.tier[i-1]
	}
	p.entry[at], p.tier[at] = e, t
	return true
}

// seen are how many entries of a heap may be among its best three.
const seen = 7

// showHeaps shows the best of all cells.
func (c *chooser) showHeaps() {
	c.podium.n = 0
	c.showHeap(&c.heaps[c.top]) // first, so that little of the others gets onto the podium
	for i := range c.heaps {
		if i != c.top {
			c.showHeap(&c.heaps[i])
		}
	}
}

func (c *chooser) showHeap(h *heap) {
	if len(h.entries) == 0 || !c.limits.allows(&c.limits.cell, h.entries[0].slot) {
		return
	}
	more := c.limits.cell.against(h.entries[0].slot)
	var beaten [seen]bool // and so are the entries below it
	for i, e := range h.entries[:min(seen, len(h.entries))] {
		beaten[i] = beaten[(i-1)/2] ||
			c.limits.allows(&c.limits.node, e.slot) && !c.show(e, tierOf(e.against, c.inZone[h.zone]).more(more))
	}
}

// scores tells what was on the podium.
func (c *chooser) scores() (out [best3]Score) {
	for i := range c.podium.n {
		e := &c.podium.entry[i]
		out[i] = Score{
			Node: c.view.nodes[e.slot].Name, Zone: c.podium.tier[i].zone(), Against: c.podium.tier[i].against(), Same: int32(e.rank >> 48), //nolint:gosec // 16 bits
			Full: uint16(e.rank >> 22 & 4095),                                                     //nolint:gosec // 12 bits
			Busy: uint8(e.rank >> 39 & 31), Load: uint8(int(c.view.slots[e.slot].load) * 100 / 7), //nolint:gosec // 5 bits, a percentage
			Lacks: e.missing, Theirs: int(c.limits.theirs(e.slot)),
		}
	}
	return out
}

// survey counts what refuses nodes to the shape at hand.
type survey struct {
	nodes  int
	counts [filters]int
	told   *Survey
}

func (s *survey) refuse(failed filterSet) { s.counts[bits.TrailingZeros32(uint32(failed))]++ }

// roomless counts a candidate that has no room, until the shape's survey is done.
func (c *chooser) roomless(slot int32) {
	if c.shape.survey.told == nil {
		failed := c.view.room(slot, c.shape.Shape) | c.limits.failed(slot)
		c.shape.survey.refuse(1 << c.shape.worst(&c.view.slots[slot], Filter(bits.TrailingZeros32(uint32(failed))), failed))
	}
}

// surveyed ends the survey once every node was looked at.
func (c *chooser) surveyed() {
	s := &c.shape.survey
	if s.told != nil {
		return
	}
	s.told = &Survey{Nodes: s.nodes}
	for f, n := range s.counts {
		if n > 0 {
			s.told.Refused = append(s.told.Refused, Reason{Filter: Filter(f), Nodes: n})
		}
	}
}

// Refuse says why no node takes a Pod now, or nil if one does.
func (v *View) Refuse(p Pod) *Refusal { return Choose(v, []Pod{p})[0].Refused }

// Without does something as if some Pods were gone.
func (v *View) Without(keys []string, do func()) {
	var gone []string
	out := make([]placed, 0, len(keys))
	for _, key := range keys {
		at, there := v.pods[key]
		if !there {
			continue
		}
		delete(v.pods, key)
		gone, out = append(gone, key), append(out, at)
		v.give(at)
		v.meet(&at, -1)
		if !at.leaving {
			v.own(at.owner, at.slot, -1)
		}
	}
	do()
	for i := range out {
		at := out[i]
		v.pods[gone[i]] = at
		v.take(at)
		v.meet(&at, 1)
		if !at.leaving {
			v.own(at.owner, at.slot, 1)
		}
	}
}

// Belongs tells whether a node is one for Pods of a shape by what both say of themselves: its
// state, and what room there is left, are another matter. Nobody waits for a node that is not.
func (v *View) Belongs(node string, s *Shape) bool {
	i, there := v.byName[node]
	return there && v.nodes[i].known && v.suits(&v.nodes[i], s).only(Absent, NotReady, Cordoned, Unfit, Leaving, Flapping, Unclaimed, Elsewhere, Users, MemoryLimit)
}
