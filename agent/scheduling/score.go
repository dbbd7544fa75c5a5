package scheduling

import (
	"math/bits"
)

// rank orders the nodes within a zone; the lowest wins. Its bits, from the most significant:
//
//	15 Pods of the same owner on the node
//	 1 the node cannot mirror the Pod's new volumes
//	 4 utilization after placement, in sixteenths
//	 5 busyness: the load step, plus one for every podsPerStep Pods
//	 5 missing image data, see sizeStep
//	12 exact utilization after placement
//	22 tie-breaker: a hash of names, so that equal nodes get equal shares
type rank uint64

// podsPerStep is the number of Pods that count as one load step. A node's load does not rise until
// several seconds after Pods start. Ranking by load alone would therefore send a whole burst of
// Pods without requests to the least loaded node.
const podsPerStep = 8

// rank returns a node's rank for one more Pod of the current shape and owner.
func (c *chooser) rank(slot int32, missing uint8) rank {
	return c.rankBySize(slot) | c.rankByClass(slot, missing)
}

// rankByClass returns the bits of a rank that do not depend on the Pod's size.
func (c *chooser) rankByClass(slot int32, missing uint8) rank {
	r := rank(min(uint32(c.counts[slot]), 0x7fff))<<49 | rank(missing)<<34 | rank(mix(c.view.slots[slot].hash^c.seed)>>10)
	if c.shape.prefersMirrors && c.view.nodes[slot].NoMirrors {
		r |= 1 << 48
	}
	return r
}

// rankBySize returns the bits of a rank that depend on the Pod's size.
func (c *chooser) rankBySize(slot int32) rank {
	s := &c.view.slots[slot]
	cpu := 1 - float32(s.cpu-c.shape.CPU)*s.perCPU
	memory := 1 - float32(s.memory-c.shape.Memory)*s.perMemory
	pods := 1 - float32(s.pods-1)*s.perPods
	if c.shape.newVolumeBytes > 0 || c.shape.prefersRoom {
		memory = max(memory, c.view.filled(slot, c.shape.Shape))
	}
	// The scarcest resource determines the utilization. The Pod count distinguishes nodes whose
	// Pods have no requests.
	if memory > cpu { // the built-in max is slow for floats because it handles NaN
		cpu = memory
	}
	exact := rank(min(max(int64((3*cpu+pods)/4*4095), 0), 4095))
	busy := rank(min(int64(s.load)+max(int64(s.maxPods)-s.pods, 0)/podsPerStep, 31))
	return exact>>8<<44 | busy<<39 | exact<<22
}

// noRoom is a value that rankBySize never returns.
const noRoom rank = 1

// room returns the result of rankBySize if the node has room, and noRoom otherwise. The result is
// cached until the Pod size or the node's Pods change. The cache is effective because classes are
// ordered by size.
func (c *chooser) room(slot int32) rank {
	if c.rooms[slot] == 0 {
		c.measure(slot)
	}
	return ^c.rooms[slot]
}

func (c *chooser) measure(slot int32) {
	c.rooms[slot] = ^noRoom
	if c.fits(slot) {
		c.rooms[slot] = ^c.rankBySize(slot)
	}
}

// fits reports whether a node has room for one more Pod of the current shape.
func (c *chooser) fits(slot int32) bool {
	s := &c.view.slots[slot]
	if s.pods < 1 || c.shape.CPU > max(s.cpu, 0) || c.shape.Memory > max(s.memory, 0) || c.shape.Disk > max(s.disk, 0) {
		return false
	}
	if len(c.shape.Claims) > 0 && c.view.inUse(c.shape.Claims) || c.shape.newVolumeBytes > 0 && c.shape.newVolumeBytes > c.view.space(slot, c.shape.Shape) {
		return false
	}
	if len(c.shape.Extended) > 0 && c.view.nodes[slot].exhausted(c.shape.Extended) {
		return false
	}
	return len(c.shape.Ports) == 0 || !c.view.nodes[slot].portsInUse(c.shape.Ports)
}

// tieSeed returns a seed that breaks ties differently for each owner.
func (c *chooser) tieSeed(owner string) uint32 {
	if owner != "" {
		return hash(owner)
	}
	return hash(c.shape.key)
}

// best returns the best node for a class with a single Pod by scanning the candidates once. If
// nominated is not -1, it is the only node that may be chosen.
func (c *chooser) best(owner string, nominated int32) int32 {
	c.seed = c.tieSeed(owner)
	c.topNodes.n = 0
	limited := len(c.limits.all) > 0
	for _, k := range c.shape.candidates {
		if !c.fits(k.slot) || limited && c.limits.failed(k.slot) != 0 {
			c.countFull(k.slot)
			continue
		}
		if nominated >= 0 && k.slot != nominated {
			continue
		}
		t := newTier(k.penalty, c.inZone[c.view.slots[k.slot].zone])
		if limited {
			t = t.plus(c.limits.node.penalty(k.slot) + c.limits.cell.penalty(k.slot))
		}
		if c.topNodes.open(t) {
			c.offer(entry{rank: c.rank(k.slot, k.missing), slot: k.slot, missing: k.missing, penalty: k.penalty}, t)
		}
	}
	c.finishSurvey()
	if c.topNodes.n == 0 {
		return -1
	}
	return c.topNodes.entry[0].slot
}

// before is a total order on entries that does not depend on slot numbers.
func (c *chooser) before(a, b *entry) bool {
	if a.penalty != b.penalty {
		return a.penalty < b.penalty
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
	penalty uint16
}

// penalize adds to the node's penalty.
func (e *entry) penalize(amount int64) {
	e.penalty = uint16(min(int64(e.penalty)+amount, 0xffff))
}

// heap holds the nodes of one cell that have room, with the best on top.
type heap struct {
	zone    int32
	entries []entry
}

// tier returns the tier of the node on top of a heap.
func (c *chooser) tier(h *heap) tier { return newTier(h.entries[0].penalty, c.inZone[h.zone]) }

// push reranks the node that pop returned, or drops it if it is full.
func (c *chooser) push(slot int32) {
	h := &c.heaps[c.top]
	if c.fits(slot) {
		e := &h.entries[0]
		e.rank = c.rank(slot, e.missing)
		if len(c.limits.node.soft) > 0 {
			e.penalty = c.shape.penalty(&c.view.nodes[slot].Node)
			e.penalize(c.limits.node.penalty(slot))
		}
		c.down(h, 0)
	} else {
		c.drop(h)
	}
}

// down moves an entry down to its place in a heap.
func (c *chooser) down(h *heap, i int) {
	e := h.entries
	if i >= len(e) {
		return
	}
	moved := e[i]
	for child := 2*i + 1; child < len(e); i, child = child, 2*child+1 {
		if child+1 < len(e) {
			// Either child is equally likely to be better, so a branch would be mispredicted.
			left := &e[child]
			right := &e[child+1]
			_, less := bits.Sub64(uint64(right.rank), uint64(left.rank), 0)
			_, less = bits.Sub64(uint64(right.penalty), uint64(left.penalty), less)
			child += int(less)
			if left.rank == right.rank && less == 0 && c.before(right, left) {
				child++
			}
		}
		if !c.before(&e[child], &moved) {
			break
		}
		e[i] = e[child]
	}
	e[i] = moved
}
