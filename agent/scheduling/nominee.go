package scheduling

import (
	"cmp"
	"slices"
	"strings"
)

// A nominee is a Pod that waits on a node's Pods to end, which were stopped for it. The room there is
// kept for it: none that is less important gets it, nor another that is as important.
type nominee struct {
	Pod      // Node is where room is kept
	priority int32
	served   bool // the pass has found it a node
}

// Nominate keeps the room of a Pod that waits on the node that it names, beside what runs there.
func (v *View) Nominate(p Pod) {
	have, there := v.nominees[p.Key]
	if there && have == p {
		return
	}
	if there {
		v.gained++
	}
	v.nominees[p.Key] = p
}

// Renounce keeps no more room for a Pod.
func (v *View) Renounce(key string) {
	if _, there := v.nominees[key]; there {
		delete(v.nominees, key)
		v.gained++
	}
}

// nominate finds the nominees of a pass, the first to be served first. A Pod that has a node by now is
// none.
func (c *chooser) nominate() {
	for key, p := range c.view.nominees {
		if _, placed := c.view.pods[key]; placed {
			continue
		}
		priority, _ := c.view.Priority(p.Shape)
		c.nominees = append(c.nominees, nominee{Pod: p, priority: priority.Value})
		if r := p.Shape.Rules; r.social() && p.Labels != nil {
			c.social = true
			c.view.bind(r, p.Labels)
		}
	}
	slices.SortFunc(c.nominees, func(a, b nominee) int {
		return cmp.Or(cmp.Compare(b.priority, a.priority), strings.Compare(a.Key, b.Key))
	})
}

// keep takes the room of the nominees that come before a class.
func (c *chooser) keep(k class) {
	for ; c.kept < len(c.nominees); c.kept++ {
		n := &c.nominees[c.kept]
		if n.priority < k.priority || n.priority == k.priority && k.nominee && n.Key >= c.pods[k.pods[0]].Key {
			return
		}
		c.reserve(n)
	}
}

// keepPeers takes the room of those nominees, too, that are as important as one and come after it. It
// goes first where room is kept for it, and nowhere else.
func (c *chooser) keepPeers(k class) {
	for i := c.kept; k.nominee && i < len(c.nominees) && c.nominees[i].priority == k.priority; i++ {
		if n := &c.nominees[i]; n.Key != c.pods[k.pods[0]].Key {
			c.reserve(n)
		}
	}
}

func (c *chooser) reserve(n *nominee) {
	slot, there := c.view.byName[n.Node]
	if n.served || !there {
		return
	}
	at := c.view.withFresh(n.Shape).at(slot)
	at.claims, at.labels = nil, n.Labels
	c.view.take(at)
	c.rooms[slot] = 0
	c.view.meet(&at, 1)
	c.reserved = append(c.reserved, at)
}

// unkeep gives back what was taken for nominees, but for the first of them.
func (c *chooser) unkeep(but int) {
	for i := range c.reserved[but:] {
		c.view.give(c.reserved[but+i])
		c.view.meet(&c.reserved[but+i], -1)
		c.rooms[c.reserved[but+i].slot] = 0
	}
	c.reserved = c.reserved[:but]
}

// home returns the slot where room is kept for the Pod at hand, if there is enough by now, else -1.
func (c *chooser) home(k class) int32 {
	if !k.nominee {
		return -1
	}
	slot, there := c.view.byName[c.view.nominees[c.pods[c.at].Key].Node]
	if !there || !slices.ContainsFunc(c.shape.candidates, func(k candidate) bool { return k.slot == slot }) || !c.fits(slot) || c.limits.failed(slot) != 0 {
		return -1
	}
	return slot
}

// serve notes that a nominee has a node: no room is kept for it elsewhere.
func (c *chooser) serve(key string) {
	for i := range c.nominees {
		c.nominees[i].served = c.nominees[i].served || c.nominees[i].Key == key
	}
}
