package scheduling

import (
	"cmp"
	"slices"
	"strings"
)

// nominee is a pending Pod that waits for its preemption victims to exit. Capacity on the victims'
// node is reserved for the nominee, so that Pods of lower or equal priority cannot take it.
type nominee struct {
	Pod      // Node is the nominated node
	priority int32
	served   bool // placed in this pass
}

// Nominate reserves capacity for a pending Pod on p.Node, in addition to the capacity that running
// Pods use.
func (v *View) Nominate(p Pod) {
	existing, ok := v.nominees[p.Key]
	if ok && existing == p {
		return
	}
	if ok {
		v.generation++
	}
	v.nominees[p.Key] = p
}

// RemoveNomination cancels the reservation of a Pod.
func (v *View) RemoveNomination(key string) {
	if _, ok := v.nominees[key]; ok {
		delete(v.nominees, key)
		v.generation++
	}
}

// nominate collects the nominees for a pass in scheduling order, skipping Pods that already have a
// node.
func (c *chooser) nominate() {
	for key, p := range c.view.nominees {
		if _, placed := c.view.pods[key]; placed {
			continue
		}
		priority, _ := c.view.Priority(p.Shape)
		c.nominees = append(c.nominees, nominee{Pod: p, priority: priority.Value})
		if r := p.Shape.Rules; r.hasPeerRules() && p.Labels != nil {
			c.hasPeerRules = true
			c.view.bind(r, p.Labels)
		}
	}
	slices.SortFunc(c.nominees, func(a, b nominee) int {
		return cmp.Or(cmp.Compare(b.priority, a.priority), strings.Compare(a.Key, b.Key))
	})
}

// reserveAhead reserves capacity for the nominees that come before class k in scheduling order.
func (c *chooser) reserveAhead(k class) {
	for ; c.nextNominee < len(c.nominees); c.nextNominee++ {
		n := &c.nominees[c.nextNominee]
		if n.priority < k.priority || n.priority == k.priority && k.nominee && n.Key >= c.pods[k.pods[0]].Key {
			return
		}
		c.reserve(n)
	}
}

// reservePeers reserves capacity for the nominees that come after nominee k but have the same
// priority. A nominee has precedence over those only on its own nominated node.
func (c *chooser) reservePeers(k class) {
	for i := c.nextNominee; k.nominee && i < len(c.nominees) && c.nominees[i].priority == k.priority; i++ {
		if n := &c.nominees[i]; n.Key != c.pods[k.pods[0]].Key {
			c.reserve(n)
		}
	}
}

func (c *chooser) reserve(n *nominee) {
	slot, ok := c.view.byName[n.Node]
	if n.served || !ok {
		return
	}
	at := c.view.withNewVolumes(n.Shape).placement(slot)
	at.claims = nil
	at.labels = n.Labels
	c.view.allocate(at)
	c.rooms[slot] = 0
	c.view.updateGroups(&at, 1)
	c.reserved = append(c.reserved, at)
}

// unreserve releases all reservations except the first n.
func (c *chooser) unreserve(n int) {
	for i := range c.reserved[n:] {
		c.view.deallocate(c.reserved[n+i])
		c.view.updateGroups(&c.reserved[n+i], -1)
		c.rooms[c.reserved[n+i].slot] = 0
	}
	c.reserved = c.reserved[:n]
}

// nominatedSlot returns the slot of the current Pod's nominated node if the Pod fits there now, or
// -1.
func (c *chooser) nominatedSlot(k class) int32 {
	if !k.nominee {
		return -1
	}
	slot, ok := c.view.byName[c.view.nominees[c.pods[c.current].Key].Node]
	if !ok || !slices.ContainsFunc(c.shape.candidates, func(k candidate) bool { return k.slot == slot }) || !c.fits(slot) || c.limits.failed(slot) != 0 {
		return -1
	}
	return slot
}

// markPlaced marks a nominee as placed, so that no more capacity is reserved for it.
func (c *chooser) markPlaced(key string) {
	for i := range c.nominees {
		c.nominees[i].served = c.nominees[i].served || c.nominees[i].Key == key
	}
}
