package scheduling

import "slices"

// Nodes of one cell are in the same zone, and in the same parts of the cluster for every rule about
// others that looks at more than single nodes. What such a rule says of one of them it says of all,
// so a class has a heap for each cell.

// cells are the candidates of a shape, by cell. The next class uses them again if it has the same
// candidates and axes.
type cells struct {
	valid   bool
	zoned   bool      // zones are told apart
	axes    []*axis   // and so are the parts of these
	members [][]int32 // of each cell: indexes of candidates
}

// divide finds the cells of a class.
func (c *chooser) divide(owner string) {
	// Without an owner there is nothing to spread, so all is one zone.
	want := cells{valid: true, zoned: owner != "", members: c.cells.members[:0]}
	size := uint64(len(c.inZone))
	for i := range c.limits.all {
		if a := c.limits.all[i].axis; !a.single && !slices.Contains(want.axes, a) {
			want.axes = append(want.axes, a)
			size *= uint64(a.parts + 1) //nolint:gosec // not negative
		}
	}
	if c.cells.valid && c.cells.zoned == want.zoned && slices.Equal(c.cells.axes, want.axes) {
		return
	}
	c.cells = want
	numbers := newNumbering(size)
	for i, k := range c.shape.candidates {
		key := uint64(c.zone(k.slot)) //nolint:gosec // not negative
		for _, a := range want.axes {
			key = key*uint64(a.parts+1) + uint64(a.of[k.slot]+1) //nolint:gosec // not negative
		}
		at := numbers.of(key)
		if at == len(want.members) {
			want.members = slices.Grow(want.members, 1)[:at+1]
			want.members[at] = want.members[at][:0]
		}
		want.members[at] = append(want.members[at], int32(i))
	}
	c.cells.members = want.members
}

// zone is that of a node, as far as the cells tell zones apart.
func (c *chooser) zone(slot int32) int32 {
	if !c.cells.zoned {
		return 0
	}
	return c.view.slots[slot].zone
}

// A numbering counts keys from 0, in the order in which they are first seen.
type numbering struct {
	n     int
	dense []int // number by key, plus one; nil where the keys are many
	many  map[uint64]int
}

// newNumbering is for keys below a size.
func newNumbering(size uint64) numbering {
	if size <= 1<<12 {
		return numbering{dense: make([]int, size)}
	}
	return numbering{many: map[uint64]int{}}
}

func (s *numbering) of(key uint64) int {
	if s.dense != nil {
		if s.dense[key] == 0 {
			s.n++
			s.dense[key] = s.n
		}
		return s.dense[key] - 1
	}
	if s.many[key] == 0 {
		s.n++
		s.many[key] = s.n
	}
	return s.many[key] - 1
}

// pile fills a heap for each cell with the candidates for a class.
func (c *chooser) pile(owner string) {
	c.seed = c.lot(owner)
	c.divide(owner)
	c.heaps = slices.Grow(c.heaps[:0], len(c.cells.members))[:len(c.cells.members)]
	for i, members := range c.cells.members {
		c.fill(&c.heaps[i], members)
		c.order(&c.heaps[i])
	}
	c.surveyed()
}

// fill replaces the entries of a heap by those candidates of a cell that have room.
func (c *chooser) fill(h *heap, members []int32) {
	candidates, entries := c.shape.candidates, slices.Grow(h.entries[:0], len(members))
	for _, i := range members {
		k := &candidates[i]
		if room := c.room(k.slot); room == noRoom {
			c.roomless(k.slot)
		} else {
			entries = entries[:len(entries)+1]
			e := &entries[len(entries)-1]
			e.rank, e.slot, e.missing, e.against = room|c.rankByClass(k.slot, k.missing), k.slot, k.missing, k.against
		}
	}
	some := candidates[members[0]].slot
	h.zone, h.entries = c.zone(some), entries
	if open := c.limits.allows(&c.limits.cell, some); c.shape.survey.told == nil && (!open || len(c.limits.node.hard) > 0) {
		for i := range entries {
			if slot := entries[i].slot; !open || !c.limits.allows(&c.limits.node, slot) {
				c.roomless(slot)
			}
		}
	}
}

// order adds what the limits have against each node of a new heap, and puts it in heap order.
func (c *chooser) order(h *heap) {
	for _, l := range c.limits.node.soft {
		for i := range h.entries {
			e := &h.entries[i]
			// Of a preference against Pods there is nothing to tell where none is, which is on most nodes.
			if part := l.axis.of[e.slot]; l.weight >= 0 || part >= 0 && l.counts[part] > 0 {
				e.object(l.against(part))
			}
		}
	}
	for i := len(h.entries)/2 - 1; i >= 0; i-- {
		c.down(h, i)
	}
}

// pop answers with the best node of the best tier, or -1. The node stays on top of its heap until
// push.
func (c *chooser) pop() int32 {
	if c.limits.raised {
		c.unpark()
	}
	best, least := -1, tier(0)
	for i := range c.heaps {
		h := &c.heaps[i]
		c.skip(i)
		if len(h.entries) == 0 || !c.limits.allows(&c.limits.cell, h.entries[0].slot) {
			continue
		}
		in := c.tier(h).more(c.limits.cell.against(h.entries[0].slot))
		if best < 0 || in < least || in == least && c.before(&h.entries[0], &c.heaps[best].entries[0]) {
			best, least = i, in
		}
	}
	c.top = best
	if best < 0 {
		return -1
	}
	c.showHeaps()
	return c.heaps[best].entries[0].slot
}

// skip takes nodes off the top of a heap that the class may not go to.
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
	h.entries[0], h.entries = h.entries[last], h.entries[:last]
	c.down(h, 0)
}

// unpark puts nodes back that a spread lets in again.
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
