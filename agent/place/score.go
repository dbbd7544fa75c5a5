package place

import "slices"

// A rank orders nodes within a zone; the lowest wins. Its bits, from the top:
//
//	16 Pods of the same owner on the node
//	 4 how full the node would be, in sixteenths
//	 3 how loaded it is now
//	 5 how much of the images it lacks, see sizeStep
//	12 how full it would be, exactly
//	24 the lot: a hash of names, so that equal nodes share what they get
type rank uint64

// rank is the node's for one more Pod of the shape and owner at hand.
func (c *chooser) rank(k candidate, seed uint32) rank {
	s := &c.view.slots[k.slot]
	cpu := 1 - float32(s.cpu-c.shape.CPU)*s.perCPU
	memory := 1 - float32(s.memory-c.shape.Memory)*s.perMemory
	pods := 1 - float32(s.pods-1)*s.perPods
	if c.shape.fresh > 0 {
		memory = max(memory, c.view.filled(k.slot, c.shape.fresh))
	}
	// The scarcest decides; the number of Pods tells nodes apart that nobody
	// requests anything of.
	full := min(max((3*max(cpu, memory)+pods)/4, 0), 1)
	exact := rank(full * 4095)
	return rank(min(uint32(c.counts[k.slot]), 0xffff))<<48 |
		exact>>8<<44 |
		rank(s.load)<<41 |
		rank(k.missing)<<36 |
		exact<<24 |
		rank(mix(s.hash^seed)>>8)
}

// fits tells whether a node has room for one more Pod of the shape at hand.
func (c *chooser) fits(slot int32) bool {
	s := &c.view.slots[slot]
	if s.pods < 1 || c.shape.CPU > max(s.cpu, 0) || c.shape.Memory > max(s.memory, 0) || c.shape.Disk > max(s.disk, 0) {
		return false
	}
	if len(c.shape.Claims) > 0 && c.view.inUse(c.shape.Claims) || c.shape.fresh > 0 && c.shape.fresh > c.view.space(slot) {
		return false
	}
	return len(c.shape.Ports) == 0 || !c.view.nodes[slot].taken(c.shape.Ports)
}

func (n *node) taken(ports []Port) bool {
	for _, p := range ports {
		if n.ports[p] > 0 || slices.Contains(n.Ports, p) {
			return true
		}
	}
	return false
}

// lot makes ties break differently for every owner.
func (c *chooser) lot(owner string) uint32 {
	if owner != "" {
		return hash(owner)
	}
	return hash(c.shape.key)
}

// best looks at every candidate once, for a class of one. Unless home is -1, that one is taken.
func (c *chooser) best(owner string, home int32) int32 {
	seed := c.lot(owner)
	c.podium.n = 0
	limited := len(c.limits.all) > 0
	for _, k := range c.shape.candidates {
		if !c.fits(k.slot) || limited && c.limits.failed(k.slot) != 0 {
			c.roomless(k.slot)
			continue
		}
		if home >= 0 && k.slot != home {
			continue
		}
		in := tierOf(k.against, c.inZone[c.view.slots[k.slot].zone])
		if limited {
			in = in.more(c.limits.against(k.slot, true) + c.limits.against(k.slot, false))
		}
		if c.podium.open(in) {
			c.show(entry{rank: c.rank(k, seed), slot: k.slot, missing: k.missing, against: k.against}, in)
		}
	}
	c.surveyed()
	if c.podium.n == 0 {
		return -1
	}
	return c.podium.entry[0].slot
}

// before orders entries fully, whatever slots their nodes happen to have.
func (c *chooser) before(a, b *entry) bool {
	if a.against != b.against {
		return a.against < b.against
	}
	if a.rank != b.rank {
		return a.rank < b.rank
	}
	return c.view.nodes[a.slot].Name < c.view.nodes[b.slot].Name
}

type entry struct {
	rank    rank
	slot    int32
	missing uint8
	against uint16
}

// A heap holds the nodes of one zone that have room, the best on top.
type heap struct {
	zone    int32
	entries []entry
}

// pile fills a heap for each zone with the candidates for a class.
func (c *chooser) pile(owner string) {
	c.heaps = c.heaps[:0]
	at := make([]int, len(c.inZone)) // heap of a zone, plus one
	c.seed = c.lot(owner)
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
		if at[zone] == 0 {
			c.heaps = grow(c.heaps)
			at[zone] = len(c.heaps)
			c.heaps[len(c.heaps)-1].zone = zone
		}
		h := &c.heaps[at[zone]-1]
		h.entries = append(h.entries, entry{rank: c.rank(k, c.seed), slot: k.slot, missing: k.missing, against: k.against})
	}
	c.surveyed()
	for i := range c.heaps {
		h := &c.heaps[i]
		for j := len(h.entries)/2 - 1; j >= 0; j-- {
			c.down(h, j)
		}
	}
}

// grow adds an empty heap, in the memory of an old one if there was one.
func grow(heaps []heap) []heap {
	n := len(heaps)
	heaps = slices.Grow(heaps, 1)[:n+1]
	heaps[n] = heap{entries: heaps[n].entries[:0]}
	return heaps
}

// tier is that of the node on top of a heap.
func (c *chooser) tier(h *heap) tier { return tierOf(h.entries[0].against, c.inZone[h.zone]) }

// pop answers with the best node of the best tier, or -1. The node stays on top of its heap until
// push.
func (c *chooser) pop() int32 {
	best := -1
	for i := range c.heaps {
		h := &c.heaps[i]
		if len(h.entries) == 0 {
			continue
		}
		if best < 0 {
			best = i
			continue
		}
		b := &c.heaps[best]
		in, least := c.tier(h), c.tier(b)
		if in < least || in == least && c.before(&h.entries[0], &b.entries[0]) {
			best = i
		}
	}
	c.top = best
	if best < 0 {
		return -1
	}
	c.showHeaps()
	return c.heaps[best].entries[0].slot
}

// push ranks the node that pop answered with anew, or drops it when it is full.
func (c *chooser) push(slot int32) {
	h := &c.heaps[c.top]
	if c.fits(slot) {
		e := &h.entries[0]
		e.rank = c.rank(candidate{slot: slot, missing: e.missing}, c.seed)
		if len(c.limits.all) > 0 {
			e.against = c.against(candidate{slot: slot, against: c.shape.objections(&c.view.nodes[slot].Node)})
		}
		c.down(h, 0)
	} else {
		c.drop(h)
	}
}

func (c *chooser) down(h *heap, i int) {
	e := h.entries
	for {
		least := i
		if l := 2*i + 1; l < len(e) && c.before(&e[l], &e[least]) {
			least = l
		}
		if r := 2*i + 2; r < len(e) && c.before(&e[r], &e[least]) {
			least = r
		}
		if least == i {
			return
		}
		e[i], e[least] = e[least], e[i]
		i = least
	}
}
