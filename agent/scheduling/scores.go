package scheduling

import "math/bits"

// numBest is how many nodes are kept to explain a choice.
const numBest = 3

// Score is how well a node suited a Pod when the Pod was scheduled. The fields are compared in
// order, and lower is better for each.
type Score struct {
	Node string
	// Penalty is the sum of three parts: the weights of the Pod's preferences that the node does
	// not meet, the weights of placed Pods' unmet preferences about this Pod, and 1000 for each
	// untolerated PreferNoSchedule taint.
	Penalty     int
	PeerPenalty int    // the part of Penalty that comes from placed Pods
	Zone        int32  // Pods of the same owner in the node's zone
	Same        int32  // Pods of the same owner on the node
	NoMirrors   bool   // the node cannot mirror the Pod's new volumes
	Full        uint16 // utilization after placement, 0 to 4095; compared in sixteenths first, and exactly as a last resort
	Load        uint8  // load in percent, quantized
	Busy        uint8  // load steps plus steps for the Pod count; compared instead of Load
	Missing     uint8  // missing image data; see [Score.MiB]
}

// Survey is the state of the nodes when Choose first considered a shape. Pods of that shape share
// it.
type Survey struct {
	Nodes   int
	Refused []Reason // in filter order, without details; each node counts once
}

// MiB returns a lower bound on the image data that the node had to download, in MiB.
func (s *Score) MiB() int {
	if s.Missing < 2 {
		return 0
	}
	low := 1 << (s.Missing/2 - 1)
	return low + int(s.Missing%2)*low/2
}

// Decided describes why the chosen node beat the runner-up. It returns "" if there was no other
// node.
func (c *Choice) Decided() string {
	a := &c.Best[0]
	b := &c.Best[1]
	switch {
	case b.Node == "":
		return ""
	case a.Penalty != b.Penalty && a.Penalty-a.PeerPenalty >= b.Penalty-b.PeerPenalty:
		return "it best matched the preferences of running Pods"
	case a.Penalty != b.Penalty:
		return "it best matched the Pod's preferences"
	case a.Zone != b.Zone:
		return "its zone had the fewest Pods of the same workload"
	case a.Same != b.Same:
		return "it had the fewest Pods of the same workload"
	case a.NoMirrors != b.NoMirrors:
		return "it supports mirrored volumes"
	case a.Full>>8 != b.Full>>8:
		return "it had the most free capacity"
	case a.Busy != b.Busy && a.Load < b.Load:
		return "it was the least busy"
	case a.Busy != b.Busy:
		return "it had fewer Pods"
	case a.Missing != b.Missing:
		return "it had the least image data to download"
	case a.Full != b.Full:
		return "it had slightly more free capacity"
	}
	return "it was chosen from several equally suitable nodes"
}

// tier takes precedence over rank when nodes are compared. It orders nodes by penalty, then by the
// number of the owner's Pods in the node's zone.
type tier int64

func newTier(penalty uint16, zone int32) tier { return tier(penalty)<<32 | tier(zone) }

// plus returns the tier with an additional penalty.
func (t tier) plus(penalty int64) tier { return t + tier(min(penalty, 1<<30))<<32 }

func (t tier) penalty() int { return int(t >> 32) }
func (t tier) zone() int32  { return int32(t & 0x7fffffff) }

// topNodes keeps the best nodes that were offered to it.
type topNodes struct {
	n     int
	entry [numBest]entry
	tier  [numBest]tier
}

// open reports whether a node of tier t can still enter the list.
func (p *topNodes) open(t tier) bool { return p.n < numBest || t <= p.tier[numBest-1] }

// offer adds a node to the best nodes if it qualifies, and reports whether it did.
func (c *chooser) offer(e entry, t tier) bool {
	p := &c.topNodes
	at := p.n
	for at > 0 && (t < p.tier[at-1] || t == p.tier[at-1] && c.before(&e, &p.entry[at-1])) {
		at--
	}
	if at == numBest {
		return false
	}
	p.n = min(p.n+1, numBest)
	for i := p.n - 1; i > at; i-- {
		p.entry[i] = p.entry[i-1]
		p.tier[i] = p.tier[i-1]
	}
	p.entry[at] = e
	p.tier[at] = t
	return true
}

// heapPrefix is the number of leading entries of a heap that are guaranteed to include its best
// three.
const heapPrefix = 7

// offerHeaps collects the best nodes of all cells.
func (c *chooser) offerHeaps() {
	c.topNodes.n = 0
	c.offerHeap(&c.heaps[c.top]) // offer this heap first, so that few entries of the other heaps qualify
	for i := range c.heaps {
		if i != c.top {
			c.offerHeap(&c.heaps[i])
		}
	}
}

func (c *chooser) offerHeap(h *heap) {
	if len(h.entries) == 0 || !c.limits.allows(&c.limits.cell, h.entries[0].slot) {
		return
	}
	cellPenalty := c.limits.cell.penalty(h.entries[0].slot)
	var beaten [heapPrefix]bool // if an entry is beaten, so are its children
	for i, e := range h.entries[:min(heapPrefix, len(h.entries))] {
		beaten[i] = beaten[(i-1)/2] ||
			c.limits.allows(&c.limits.node, e.slot) && !c.offer(e, newTier(e.penalty, c.inZone[h.zone]).plus(cellPenalty))
	}
}

// scores returns the scores of the best nodes.
func (c *chooser) scores() (out [numBest]Score) {
	for i := range c.topNodes.n {
		e := &c.topNodes.entry[i]
		out[i] = Score{
			Node: c.view.nodes[e.slot].Name, Zone: c.topNodes.tier[i].zone(), Penalty: c.topNodes.tier[i].penalty(), Same: int32(e.rank >> 49),
			NoMirrors: e.rank>>48&1 != 0,
			Full:      uint16(e.rank >> 22 & 4095),
			Busy:      uint8(e.rank >> 39 & 31), Load: uint8(int(c.view.slots[e.slot].load) * 100 / 7),
			Missing: e.missing, PeerPenalty: int(c.limits.peerPenalty(e.slot)),
		}
	}
	return out
}

// survey counts the nodes that each filter rejects for the current shape.
type survey struct {
	nodes  int
	counts [filters]int
	result *Survey
}

func (s *survey) refuse(failed filterSet) { s.counts[bits.TrailingZeros32(uint32(failed))]++ }

// countFull adds a candidate that has no room to the shape's survey, unless the survey is finished.
func (c *chooser) countFull(slot int32) {
	if c.shape.survey.result == nil {
		failed := c.view.capacityFilters(slot, c.shape.Shape) | c.limits.failed(slot)
		c.shape.survey.refuse(1 << c.shape.worst(&c.view.slots[slot], Filter(bits.TrailingZeros32(uint32(failed))), failed))
	}
}

// finishSurvey completes the survey after all nodes were considered.
func (c *chooser) finishSurvey() {
	s := &c.shape.survey
	if s.result != nil {
		return
	}
	s.result = &Survey{Nodes: s.nodes}
	for f, n := range s.counts {
		if n > 0 {
			s.result.Refused = append(s.result.Refused, Reason{Filter: Filter(f), Nodes: n})
		}
	}
}

// Refuse returns why p is unschedulable, or nil if it fits on a node.
func (v *View) Refuse(p Pod) *Refusal { return Choose(v, []Pod{p})[0].Refused }

// Without calls do with the given Pods temporarily removed.
func (v *View) Without(keys []string, do func()) {
	var removed []string
	out := make([]placed, 0, len(keys))
	for _, key := range keys {
		at, ok := v.pods[key]
		if !ok {
			continue
		}
		delete(v.pods, key)
		removed = append(removed, key)
		out = append(out, at)
		v.deallocate(at)
		v.updateGroups(&at, -1)
		if !at.terminating {
			v.countOwned(at.owner, at.slot, -1)
		}
	}
	do()
	for i := range out {
		at := out[i]
		v.pods[removed[i]] = at
		v.allocate(at)
		v.updateGroups(&at, 1)
		if !at.terminating {
			v.countOwned(at.owner, at.slot, 1)
		}
	}
}

// Belongs reports whether a node's declared properties, such as its labels and taints, make it
// eligible for Pods of a shape. The node's current state and free capacity are ignored. Callers do
// not wait for a node that is not eligible.
func (v *View) Belongs(node string, s *Shape) bool {
	i, ok := v.byName[node]
	return ok && v.nodes[i].known && v.staticFilters(&v.nodes[i], s).only(Absent, NotReady, Cordoned, Unfit, Leaving, Flapping, Unclaimed, Elsewhere, Users, MemoryLimit)
}
