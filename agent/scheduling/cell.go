package scheduling

import "slices"

// A cell is a set of nodes that are in the same zone, and in the same topology domain for every
// inter-Pod rule whose domains span several nodes. Such a rule gives the same result for all nodes
// in a cell, so the chooser keeps one heap per cell for each class.

// cells groups a shape's candidates by cell. The next class reuses them if it has the same
// candidates and axes.
type cells struct {
	valid   bool
	zoned   bool      // whether the cells are split by zone
	axes    []*axis   // the cells are also split by the domains of these axes
	members [][]int32 // candidate indexes, by cell
}

// divide computes the cells of a class.
func (c *chooser) divide(owner string) {
	// Pods without an owner are not spread, so all nodes count as one zone.
	want := cells{valid: true, zoned: owner != "", members: c.cells.members[:0]}
	size := uint64(len(c.inZone))
	for i := range c.limits.all {
		if a := c.limits.all[i].axis; !a.single && !slices.Contains(want.axes, a) {
			want.axes = append(want.axes, a)
			size *= uint64(a.size + 1)
		}
	}
	if c.cells.valid && c.cells.zoned == want.zoned && slices.Equal(c.cells.axes, want.axes) {
		return
	}
	c.cells = want
	numbers := newNumbering(size)
	for i, k := range c.shape.candidates {
		key := uint64(c.zone(k.slot))
		for _, a := range want.axes {
			key = key*uint64(a.size+1) + uint64(a.domain[k.slot]+1)
		}
		at := numbers.number(key)
		if at == len(want.members) {
			want.members = slices.Grow(want.members, 1)[:at+1]
			want.members[at] = want.members[at][:0]
		}
		want.members[at] = append(want.members[at], int32(i))
	}
	c.cells.members = want.members
}

// zone returns a node's zone, or 0 if the cells ignore zones.
func (c *chooser) zone(slot int32) int32 {
	if !c.cells.zoned {
		return 0
	}
	return c.view.slots[slot].zone
}

// numbering assigns consecutive numbers from 0 to keys, in the order in which they are first seen.
type numbering struct {
	n      int
	dense  []int // number plus one, by key; nil if the key space is large
	sparse map[uint64]int
}

// newNumbering returns a numbering for keys below size.
func newNumbering(size uint64) numbering {
	if size <= 1<<12 {
		return numbering{dense: make([]int, size)}
	}
	return numbering{sparse: map[uint64]int{}}
}

func (s *numbering) number(key uint64) int {
	if s.dense != nil {
		if s.dense[key] == 0 {
			s.n++
			s.dense[key] = s.n
		}
		return s.dense[key] - 1
	}
	if s.sparse[key] == 0 {
		s.n++
		s.sparse[key] = s.n
	}
	return s.sparse[key] - 1
}

// buildHeaps fills one heap per cell with the candidates for a class.
func (c *chooser) buildHeaps(owner string) {
	c.seed = c.tieSeed(owner)
	c.divide(owner)
	c.heaps = slices.Grow(c.heaps[:0], len(c.cells.members))[:len(c.cells.members)]
	for i, members := range c.cells.members {
		c.fill(&c.heaps[i], members)
		c.heapify(&c.heaps[i])
	}
	c.finishSurvey()
}

// fill replaces the entries of a heap with the cell's candidates that have room.
func (c *chooser) fill(h *heap, members []int32) {
	candidates := c.shape.candidates
	entries := slices.Grow(h.entries[:0], len(members))
	for _, i := range members {
		k := &candidates[i]
		if room := c.room(k.slot); room == noRoom {
			c.countFull(k.slot)
		} else {
			entries = entries[:len(entries)+1]
			e := &entries[len(entries)-1]
			e.rank = room | c.rankByClass(k.slot, k.missing)
			e.slot = k.slot
			e.missing = k.missing
			e.penalty = k.penalty
		}
	}
	first := candidates[members[0]].slot
	h.zone = c.zone(first)
	h.entries = entries
	if open := c.limits.allows(&c.limits.cell, first); c.shape.survey.result == nil && (!open || len(c.limits.node.hard) > 0) {
		for i := range entries {
			if slot := entries[i].slot; !open || !c.limits.allows(&c.limits.node, slot) {
				c.countFull(slot)
			}
		}
	}
}

// heapify adds each node's penalty from the soft limits and establishes the heap order.
func (c *chooser) heapify(h *heap) {
	for _, l := range c.limits.node.soft {
		for i := range h.entries {
			e := &h.entries[i]
			// An anti-affinity preference has no effect in domains without matching Pods, and most
			// domains have none.
			if domain := l.axis.domain[e.slot]; l.weight >= 0 || domain >= 0 && l.counts[domain] > 0 {
				e.penalize(l.penalty(domain))
			}
		}
	}
	for i := len(h.entries)/2 - 1; i >= 0; i-- {
		c.down(h, i)
	}
}

// pop returns the slot of the best node in the best tier, or -1. The node stays on top of its heap
// until push is called.
func (c *chooser) pop() int32 {
	if c.limits.raised {
		c.unpark()
	}
	best := -1
	bestTier := tier(0)
	for i := range c.heaps {
		h := &c.heaps[i]
		c.skip(i)
		if len(h.entries) == 0 || !c.limits.allows(&c.limits.cell, h.entries[0].slot) {
			continue
		}
		t := c.tier(h).plus(c.limits.cell.penalty(h.entries[0].slot))
		if best < 0 || t < bestTier || t == bestTier && c.before(&h.entries[0], &c.heaps[best].entries[0]) {
			best = i
			bestTier = t
		}
	}
	c.top = best
	if best < 0 {
		return -1
	}
	c.offerHeaps()
	return c.heaps[best].entries[0].slot
}

// skip removes nodes from the top of a heap until the class's limits allow the top node.
func (c *chooser) skip(heap int) {
	h := &c.heaps[heap]
	for len(h.entries) > 0 {
		top := h.entries[0]
		if c.limits.allows(&c.limits.node, top.slot) {
			return
		}
		if c.limits.failed(top.slot).only(Skewed) {
			c.limits.parked = append(c.limits.parked, parkedNode{heap, top})
		}
		c.drop(h)
	}
}

// drop removes the top of a heap.
func (c *chooser) drop(h *heap) {
	last := len(h.entries) - 1
	h.entries[0] = h.entries[last]
	h.entries = h.entries[:last]
	c.down(h, 0)
}

// unpark returns parked nodes to their heaps if the spread constraints now allow them.
func (c *chooser) unpark() {
	c.limits.raised = false
	kept := c.limits.parked[:0]
	for _, p := range c.limits.parked {
		if !c.limits.allows(&c.limits.node, p.slot) {
			kept = append(kept, p)
			continue
		}
		h := &c.heaps[p.heap]
		h.entries = append(h.entries, p.entry)
		for i := len(h.entries) - 1; i > 0 && c.before(&h.entries[i], &h.entries[(i-1)/2]); i = (i - 1) / 2 {
			h.entries[i], h.entries[(i-1)/2] = h.entries[(i-1)/2], h.entries[i]
		}
	}
	c.limits.parked = kept
}
