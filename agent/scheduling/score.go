package scheduling

import (
	"math/bits"
	"slices"
)

// A rank orders nodes within a zone; the lowest wins. Its bits, from the top:
//
//	16 Pods of the same owner on the node
//	 4 how full the node would be, in sixteenths
//	 5 how busy it is: the step of its load, and one more for each podsPerStep Pods
//	 5 how much of the images it lacks, see sizeStep
//	12 how full it would be, exactly
//	22 the lot: a hash of names, so that equal nodes share what they get
type rank uint64

// podsPerStep Pods weigh as much as a step of load. A node's load shows only some seconds after Pods have
// started, so that by load alone the idlest node would get a whole burst of Pods that request nothing.
const podsPerStep = 8

// rank is the node's for one more Pod of the shape and owner at hand.
func (c *chooser) rank(slot int32, missing uint8) rank {
	return c.rankBySize(slot) | c.rankByClass(slot, missing)
}

// rankByClass are the bits of a rank that do not follow from the size of the Pod.
func (c *chooser) rankByClass(slot int32, missing uint8) rank {
	return rank(min(uint32(c.counts[slot]), 0xffff))<<48 | rank(missing)<<34 | rank(mix(c.view.slots[slot].hash^c.seed)>>10)
}

// rankBySize are those that do.
func (c *chooser) rankBySize(slot int32) rank {
	s := &c.view.slots[slot]
	cpu := 1 - float32(s.cpu-c.shape.CPU)*s.perCPU
	memory := 1 - float32(s.memory-c.shape.Memory)*s.perMemory
	pods := 1 - float32(s.pods-1)*s.perPods
	if c.shape.fresh > 0 {
		memory = max(memory, c.view.filled(slot, c.shape.fresh))
	}
	// The scarcest decides; the number of Pods tells nodes apart that nobody
	// requests anything of.
	if memory > cpu { // max of floats is slow, as it minds NaN
		cpu = memory
	}
	exact := rank(min(max(int64((3*cpu+pods)/4*4095), 0), 4095))                      //nolint:gosec // bounded
	busy := rank(min(int64(s.load)+max(int64(s.mostPods)-s.pods, 0)/podsPerStep, 31)) //nolint:gosec // bounded
	return exact>>8<<44 | busy<<39 | exact<<22
}

// noRoom is no answer of rankBySize.
const noRoom rank = 1

// room is rankBySize of a node that fits, else noRoom. Classes come in the order of their size, so
// the answer is kept until the size changes or the node gets or loses a Pod.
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
	c.seed = c.lot(owner)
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
			in = in.more(c.limits.node.against(k.slot) + c.limits.cell.against(k.slot))
		}
		if c.podium.open(in) {
			c.show(entry{rank: c.rank(k.slot, k.missing), slot: k.slot, missing: k.missing, against: k.against}, in)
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

// object adds to what speaks against the node.
func (e *entry) object(by int64) {
	e.against = uint16(min(int64(e.against)+by, 0xffff)) //nolint:gosec // bounded
}

// A heap holds the nodes of one cell that have room, the best on top.
type heap struct {
	zone    int32
	entries []entry
}

// tier is that of the node on top of a heap.
func (c *chooser) tier(h *heap) tier { return tierOf(h.entries[0].against, c.inZone[h.zone]) }

// push ranks the node that pop answered with anew, or drops it when it is full.
func (c *chooser) push(slot int32) {
	h := &c.heaps[c.top]
	if c.fits(slot) {
		e := &h.entries[0]
		e.rank = c.rank(slot, e.missing)
		if len(c.limits.node.soft) > 0 {
			e.against = c.shape.objections(&c.view.nodes[slot].Node)
			e.object(c.limits.node.against(slot))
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
			// Which child is the better one is a coin toss, so a branch would be mispredicted.
			left, right := &e[child], &e[child+1]
			_, less := bits.Sub64(uint64(right.rank), uint64(left.rank), 0)
			_, less = bits.Sub64(uint64(right.against), uint64(left.against), less)
			child += int(less) //nolint:gosec // 0 or 1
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
