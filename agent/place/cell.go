package place

import "slices"

// Nodes of one cell are in the same zone, and in the same parts of the cluster for every rule about
// others that looks at more than single nodes. What such a rule says of one of them it says of all,
// so a class has a heap for each cell.

// cells numbers the combinations of parts that nodes are in.
type cells struct {
	axes  []*axis
	dense []int // heap by combination, plus one; nil where these are many
	many  map[uint64]int
}

func (c *chooser) newCells() *cells {
	out, size := &cells{}, uint64(len(c.inZone))
	for i := range c.limits.all {
		if a := c.limits.all[i].axis; !a.single && !slices.Contains(out.axes, a) {
			out.axes = append(out.axes, a)
			size *= uint64(a.parts + 1) //nolint:gosec // not negative
		}
	}
	if size <= 1<<12 {
		out.dense = make([]int, size)
	} else {
		out.many = map[uint64]int{}
	}
	return out
}

// heap returns the index of the heap of a node, and whether it has yet to be made.
func (s *cells) heap(zone, slot int32, next int) (at int, fresh bool) {
	key := uint64(zone) //nolint:gosec // not negative
	for _, a := range s.axes {
		key = key*uint64(a.parts+1) + uint64(a.of[slot]+1) //nolint:gosec // not negative
	}
	if s.dense != nil {
		at = s.dense[key]
	} else {
		at = s.many[key]
	}
	if at > 0 {
		return at - 1, false
	}
	if s.dense != nil {
		s.dense[key] = next + 1
	} else {
		s.many[key] = next + 1
	}
	return next, true
}

// pile fills a heap for each cell with the candidates for a class.
func (c *chooser) pile(owner string) {
	c.heaps = c.heaps[:0]
	c.seed = c.lot(owner)
	cells := c.newCells()
	for _, k := range c.shape.candidates {
		if !c.fits(k.slot) {
			c.roomless(k.slot)
			continue
		}
		// Without an owner there is nothing to spread, so all is one zone.
		zone := int32(0)
		if owner != "" {
			zone = c.view.slots[k.slot].zone
		}
		at, fresh := cells.heap(zone, k.slot, len(c.heaps))
		if fresh {
			c.heaps = grow(c.heaps)
			c.heaps[at].zone, c.heaps[at].open = zone, c.limits.allows(&c.limits.cell, k.slot)
		}
		h := &c.heaps[at]
		h.entries = append(h.entries, entry{slot: k.slot, missing: k.missing, against: k.against})
		if c.shape.survey.told == nil && !(h.open && c.limits.allows(&c.limits.node, k.slot)) {
			c.roomless(k.slot)
		}
	}
	c.surveyed()
	for i := range c.heaps {
		c.order(&c.heaps[i])
	}
}

// order ranks the entries of a new heap and puts them in heap order. Each step is a short loop of its
// own, so that the processor works on several nodes at once.
func (c *chooser) order(h *heap) {
	for i := range h.entries {
		e := &h.entries[i]
		e.rank = c.rank(e.slot, e.missing)
	}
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
