// Package scheduling chooses nodes for Pods, and explains why each unschedulable Pod does not fit.
// The choices are a pure function of a View, which holds the nodes, their Pods and their free
// capacity. The caller keeps the View up to date and acts on the choices.
package scheduling

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// Choice is the node chosen for a Pod, or the reason why there is none.
type Choice struct {
	Node    string         // empty if unschedulable
	Refused *Refusal       // shared by Pods that are rejected for the same reasons
	Best    [numBest]Score // the best feasible nodes, starting with the chosen one
	Survey  *Survey        // nil if unschedulable
	// Priority is the priority with which the Pod was scheduled.
	Priority int32
}

// Choose returns a choice for each pending Pod, in the same order. It never overcommits a node,
// even if one call places several Pods there. The result does not depend on the order of pods or
// the order in which nodes were added: larger Pods are placed first, Pods of equal size are ordered
// by key, and ties between nodes are broken by name. The view is unchanged when Choose returns.
//
// Pods of one owner are spread across zones and then across nodes. Among nodes that are equally
// good for spreading, Choose prefers more free capacity, then lower load, then less image data to
// download.
func Choose(v *View, pods []Pod) []Choice {
	v.compact()
	c := newChooser(v, v.pinToAddresses(pods))
	if slices.ContainsFunc(pods, func(p Pod) bool { return len(p.Shape.Claims) > 0 }) {
		c.holdUnplacedMirrors() // only new volumes compete for that space
	}
	defer c.releaseMirrors()
	for class := range c.classes() {
		c.reserveAhead(class)
		c.place(class)
	}
	c.unreserve(0)
	for i := range c.tentative {
		at := &c.tentative[i]
		v.deallocate(*at)
		v.updateGroups(at, -1)
		if !at.terminating {
			v.countOwned(at.owner, at.slot, -1)
		}
	}
	return c.choices
}

// chooser holds the state of one scheduling pass.
type chooser struct {
	view      *View
	pods      []Pod
	choices   []Choice
	tentative []placed     // tentative placements, undone at the end
	mirrors   []mirrorHold // also undone at the end

	shape shape  // the current class's shape; classes with the same shape are adjacent
	rooms []rank // by slot: complement of [chooser.room]'s result, or 0 if not cached
	cells cells
	heaps []heap
	top   int    // the heap that pop last used
	seed  uint32 // tie-breaking seed of the class

	topNodes     topNodes // best nodes for the current Pod
	hasPeerRules bool     // some Pod has inter-Pod rules
	limits       limits   // inter-Pod limits of the current class
	current      int      // index of the current class's first Pod

	nominees    []nominee // in scheduling order
	nextNominee int       // number of nominees handled so far
	reserved    []placed  // the reservations of those nominees

	counts []int32 // by slot: Pods of the current owner
	inZone []int32 // by zone
}

func newChooser(v *View, pods []Pod) *chooser {
	return &chooser{
		view: v, pods: pods, choices: make([]Choice, len(pods)), tentative: make([]placed, 0, len(pods)),
		rooms: make([]rank, len(v.slots)), counts: make([]int32, len(v.slots)), inZone: make([]int32, len(v.zones.uses)),
	}
}

// class is a set of Pods that are equivalent for scheduling, with the same shape and owner.
type class struct {
	key   string // the shape's key
	owner string
	peers string // the Pods' labels, if any inter-Pod rules are in effect
	// priority is the priority of each Pod.
	priority int32
	nominee  bool  // a single Pod with a nominated node
	pods     []int // indexes into chooser.pods
}

// classes yields the pending Pods by class, in an order that depends only on the Pods.
func (c *chooser) classes() func(yield func(class) bool) {
	return func(yield func(class) bool) {
		c.hasPeerRules = c.view.numExcluding > 0 || slices.ContainsFunc(c.pods, func(p Pod) bool { return p.Shape.Rules.hasPeerRules() || c.view.preferred(p.Labels) })
		c.nominate()
		keys := map[*Shape]string{}
		waiting := map[string]int{}
		members := make([]member, len(c.pods))
		all := make([]*member, len(c.pods))
		for i, p := range c.pods {
			key, ok := keys[p.Shape]
			if !ok {
				key = p.Shape.key()
				keys[p.Shape] = key
			}
			waiting[p.Owner]++
			members[i] = member{index: i, shape: key, size: p.Shape.size(), owner: p.Owner, key: p.Key}
			all[i] = &members[i]
			all[i].atAddress = p.Shape.Address.IsValid() && p.Shape.Pin != ""
			priority, _ := c.view.Priority(p.Shape)
			all[i].priority = priority.Value
			if len(c.nominees) > 0 {
				_, all[i].nominee = c.view.nominees[p.Key]
			}
			if c.hasPeerRules && p.Labels != nil {
				all[i].peers = p.Labels.text()
				if r := p.Shape.Rules; r.hasPeerRules() {
					all[i].follows = len(r.Near) > 0
					c.view.bind(r, p.Labels)
				}
			}
		}
		c.view.countNew()
		for i, m := range all {
			// The first and only Pod of an owner has no siblings to avoid, so treat it as having no
			// owner.
			if waiting[m.owner] == 1 && len(c.view.owners[m.owner]) == 0 {
				all[i].owner = ""
			}
		}
		slices.SortFunc(all, (*member).compare)
		for start := 0; start < len(all); {
			end := start + 1
			for end < len(all) && !all[start].nominee && all[end].shape == all[start].shape && all[end].owner == all[start].owner && all[end].peers == all[start].peers && all[end].priority == all[start].priority {
				end++
			}
			k := class{key: all[start].shape, owner: all[start].owner, peers: all[start].peers, priority: all[start].priority, nominee: all[start].nominee, pods: make([]int, 0, end-start)}
			for _, m := range all[start:end] {
				k.pods = append(k.pods, m.index)
			}
			if !yield(k) {
				return
			}
			start = end
		}
	}
}

// member is the sort key that assigns a Pod to its class.
type member struct {
	index    int
	size     int64
	shape    string
	owner    string
	peers    string
	key      string
	priority int32
	nominee  bool
	// follows is true for a Pod with required affinity. Such a Pod sorts later, because the Pods
	// that it must be near may be pending too.
	follows bool
	// atAddress is true for a Pod that is pinned to the node with its host address. Such a Pod sorts
	// earlier, so that a Pod that can run elsewhere does not take its port.
	atAddress bool
}

// compare orders Pods by descending priority. Within a priority, nominees come first. Larger Pods
// come before smaller ones, so that the small ones fill the gaps.
func (m *member) compare(o *member) int {
	if m.priority != o.priority {
		return cmp.Compare(o.priority, m.priority)
	}
	if m.nominee || o.nominee {
		if m.nominee && o.nominee {
			return cmp.Compare(m.key, o.key)
		}
		if m.nominee {
			return -1
		}
		return 1
	}
	if m.follows != o.follows {
		if o.follows {
			return -1
		}
		return 1
	}
	switch { // cmp.Or would compare all strings every time
	case m.atAddress && !o.atAddress:
		return -1
	case o.atAddress && !m.atAddress:
		return 1
	case m.size != o.size:
		return cmp.Compare(o.size, m.size)
	case m.shape != o.shape:
		return strings.Compare(m.shape, o.shape)
	case m.owner != o.owner:
		return strings.Compare(m.owner, o.owner)
	case m.peers != o.peers:
		return strings.Compare(m.peers, o.peers)
	}
	return strings.Compare(m.key, o.key)
}

// size combines a shape's requests into one number, in which one core counts as 4 GiB of memory.
func (s *Shape) size() int64 { return s.CPU<<22 + s.Memory }

// key returns a string that uniquely identifies the shape.
func (s *Shape) key() string {
	b := make([]byte, 0, 64)
	b = strconv.AppendInt(b, s.CPU, 36)
	b = append(b, ' ')
	b = strconv.AppendInt(b, s.Memory, 36)
	b = append(b, ' ')
	b = strconv.AppendInt(b, s.Disk, 36)
	b = append(b, ' ')
	b = append(b, s.Pin...)
	b = append(append(b, ' '), s.Absent...)
	b = strconv.AppendBool(append(b, ' '), s.Users)
	if s.MemoryLimit {
		b = append(b, 0, 'm')
	}
	if s.Anchored {
		b = append(b, 0, 'a')
	}
	for _, name := range sortedKeys(s.Selector) {
		b = append(b, 0, 's')
		b = append(b, name...)
		b = append(b, '=')
		b = append(b, s.Selector[name]...)
	}
	for _, p := range s.Ports {
		b = append(b, 0, 'p')
		b = append(b, p.Protocol...)
		b = strconv.AppendInt(b, int64(p.Number), 10)
		if p.Addr.IsValid() {
			b = p.Addr.AppendTo(append(b, '@'))
		}
	}
	for _, r := range s.Extended {
		b = append(append(b, 0, 'e'), r.Name...)
		b = strconv.AppendInt(append(b, '='), r.Count, 10)
	}
	for _, claim := range s.Claims {
		b = append(b, 0, 'c')
		b = append(b, claim...)
	}
	for _, image := range s.Images {
		b = append(b, 0, 'i')
		b = append(b, image...)
	}
	if s.Rules != nil {
		b = append(append(b, 0, 'r'), s.Rules.key...)
	}
	if s.Class != "" {
		b = append(append(b, 0, 'P'), s.Class...)
	}
	return string(b)
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.SortFunc(keys, strings.Compare)
	return keys
}

// place chooses nodes for the Pods of one class.
func (c *chooser) place(k class) {
	c.enter(k)
	c.current = k.pods[0]
	c.limit(&c.pods[c.current])
	if len(c.limits.all) > 0 {
		c.shape.refused = nil // Pods placed since the last refusal may change the result
	}
	c.count(k.owner)
	defer c.uncount(k.owner)
	if len(k.pods) == 1 {
		if c.forbidden(k, 0) {
			return
		}
		nominated := c.nominatedSlot(k)
		numReserved := len(c.reserved)
		if nominated < 0 && k.nominee {
			c.reservePeers(k)
			c.limit(&c.pods[c.current])
		}
		c.assign(k, 0, c.best(k.owner, nominated))
		c.unreserve(numReserved)
		return
	}
	c.buildHeaps(k.owner)
	for i := range k.pods {
		if c.forbidden(k, i) {
			continue
		}
		slot := c.pop()
		c.assign(k, i, slot)
		if slot >= 0 {
			c.push(slot)
		}
	}
}

// count sets the per-node and per-zone counts of the owner's Pods, which spreading uses.
func (c *chooser) count(owner string) {
	for slot, n := range c.view.owners[owner] {
		c.counts[slot] = n
		if c.view.nodes[slot].known {
			c.inZone[c.view.slots[slot].zone] += n
		}
	}
}

// uncount resets the counts that count and assign have set.
func (c *chooser) uncount(owner string) {
	for slot := range c.view.owners[owner] {
		c.counts[slot] = 0
		if c.view.nodes[slot].known {
			c.inZone[c.view.slots[slot].zone] = 0
		}
	}
}

// assign records the choice for a Pod and takes its resources from the node.
func (c *chooser) assign(k class, i int, slot int32) {
	at := k.pods[i]
	if slot < 0 {
		if c.shape.refused == nil {
			c.shape.refused = c.refuse()
		}
		c.choices[at].Refused = c.shape.refused
		return
	}
	c.choices[at].Node = c.view.nodes[slot].Name
	c.choices[at].Priority = k.priority
	c.choices[at].Best = c.scores()
	c.choices[at].Survey = c.shape.survey.result
	placement := c.shape.placement(slot)
	placement.owner = k.owner
	placement.quotaUsage = c.pods[at].quotaUsage()
	if c.hasPeerRules {
		placement.labels = c.pods[at].Labels
		c.view.updateGroups(&placement, 1)
		c.limits.placed(slot)
	}
	c.tentative = append(c.tentative, placement)
	if k.nominee {
		c.markPlaced(c.pods[at].Key)
	}
	c.view.allocate(placement)
	if c.shape.newMirrorBytes > 0 {
		c.holdMirror(c.choices[at].Node, c.shape.newMirrorBytes)
	}
	c.rooms[slot] = 0
	if k.owner != "" {
		c.view.countOwned(k.owner, slot, 1)
		c.counts[slot]++
		c.inZone[c.view.slots[slot].zone]++
	}
}
