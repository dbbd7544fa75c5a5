// Package scheduling owns the choice of a node for a Pod, as a pure function of a
// View: what nodes there are, what runs on them, and what is left. It says, for
// each Pod that it refuses, what stood in the way. Where the facts come from
// and what becomes of the choice it leaves to others.
package scheduling

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// A Choice is where a Pod shall run, or why it cannot.
type Choice struct {
	Node    string       // empty when refused
	Refused *Refusal     // shared by the Pods that are refused alike
	Best    [best3]Score // of those that could take it, the one that was chosen first
	Survey  *Survey      // nil when refused
	// Priority is what the Pod counted.
	Priority int32
}

// Choose finds a node for each Pod that waits, and answers in their order. No
// node is given more than it has, counting what Choose itself has just given.
// Neither the order of the Pods nor that in which the view learned of its nodes
// matters: the greedy come first, equals by their keys, and ties between nodes
// break by name. The view is as before when Choose returns.
//
// Pods of one owner are spread over zones first and then over nodes. Among
// nodes that are alike in this the emptier one wins, then the less loaded, then
// the one that has less of the images to fetch.
func Choose(v *View, pods []Pod) []Choice {
	v.tidy()
	c := newChooser(v, pods)
	for class := range c.classes() {
		c.keep(class)
		c.place(class)
	}
	c.unkeep(0)
	for i := range c.given {
		at := &c.given[i]
		v.give(*at)
		v.meet(at, -1)
		if !at.leaving {
			v.own(at.owner, at.slot, -1)
		}
	}
	return c.choices
}

// chooser is one pass.
type chooser struct {
	view    *View
	pods    []Pod
	choices []Choice
	given   []placed // to be taken back

	shape shape  // of the class at hand; classes of one shape follow each other
	rooms []rank // by slot, see [chooser.room]: the complement of its answer; 0: not known
	cells cells
	heaps []heap
	top   int    // the heap that pop took from
	seed  uint32 // of its ties

	podium podium // for the Pod at hand
	social bool   // some Pod has rules about others
	limits limits // by them, of the class at hand
	at     int    // index of the first Pod of that

	nominees []nominee // the first to be served first
	kept     int       // so many of them are seen to, and
	reserved []placed  // that is their room

	counts []int32 // by slot: Pods of the owner at hand
	inZone []int32 // by zone
}

func newChooser(v *View, pods []Pod) *chooser {
	return &chooser{
		view: v, pods: pods, choices: make([]Choice, len(pods)), given: make([]placed, 0, len(pods)),
		rooms: make([]rank, len(v.slots)), counts: make([]int32, len(v.slots)), inZone: make([]int32, len(v.zones.uses)),
	}
}

// A class is Pods that are equal to placement: one shape, one owner.
type class struct {
	key   string // of the shape
	owner string
	peers string // labels, where others have rules about them
	// priority is what each of them counts.
	priority int32
	nominee  bool  // there is room kept for it, a class of one
	pods     []int // indexes
}

// classes yields the waiting Pods, equals together, in an order that depends on
// nothing but them.
func (c *chooser) classes() func(yield func(class) bool) {
	return func(yield func(class) bool) {
		c.social = c.view.repellers > 0 || slices.ContainsFunc(c.pods, func(p Pod) bool { return p.Shape.Rules.social() || c.view.preferred(p.Labels) })
		c.nominate()
		keys := map[*Shape]string{}
		waiting := map[string]int{}
		members, all := make([]member, len(c.pods)), make([]*member, len(c.pods))
		for i, p := range c.pods {
			key, ok := keys[p.Shape]
			if !ok {
				key = p.Shape.key()
				keys[p.Shape] = key
			}
			waiting[p.Owner]++
			members[i] = member{index: i, shape: key, size: p.Shape.size(), owner: p.Owner, key: p.Key}
			all[i] = &members[i]
			priority, _ := c.view.Priority(p.Shape)
			all[i].priority = priority.Value
			if len(c.nominees) > 0 {
				_, all[i].nominee = c.view.nominees[p.Key]
			}
			if c.social && p.Labels != nil {
				all[i].peers = p.Labels.text()
				if r := p.Shape.Rules; r.social() {
					all[i].follows = len(r.Near) > 0
					c.view.bind(r, p.Labels)
				}
			}
		}
		c.view.countNew()
		for i, m := range all {
			// The first and only Pod of its owner has nothing to keep away
			// from, so it is as good as one without.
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

// member is a Pod on its way into a class.
type member struct {
	index    int
	size     int64
	shape    string
	owner    string
	peers    string
	key      string
	priority int32
	nominee  bool
	// follows is for a Pod that wants to be near others, which may wait with it.
	follows bool
}

// compare puts the important first, of them those that room is kept for, and then the greedy: what is
// small fits in between.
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

// size weighs a core like 4 GiB.
func (s *Shape) size() int64 { return s.CPU<<22 + s.Memory }

// key tells shapes apart.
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

// place finds nodes for the Pods of one class.
func (c *chooser) place(k class) {
	c.enter(k)
	c.at = k.pods[0]
	c.limit(&c.pods[c.at])
	if len(c.limits.all) > 0 {
		c.shape.refused = nil // others may have been placed that change the answer
	}
	c.count(k.owner)
	defer c.uncount(k.owner)
	if len(k.pods) == 1 {
		if c.forbidden(k, 0) {
			return
		}
		home, kept := c.home(k), len(c.reserved)
		if home < 0 && k.nominee {
			c.keepPeers(k)
			c.limit(&c.pods[c.at])
		}
		c.settle(k, 0, c.best(k.owner, home))
		c.unkeep(kept)
		return
	}
	c.pile(k.owner)
	for i := range k.pods {
		if c.forbidden(k, i) {
			continue
		}
		slot := c.pop()
		c.settle(k, i, slot)
		if slot >= 0 {
			c.push(slot)
		}
	}
}

// count sets what the spread looks at: how many Pods of the owner are where.
func (c *chooser) count(owner string) {
	for slot, n := range c.view.owners[owner] {
		c.counts[slot] = n
		if c.view.nodes[slot].known {
			c.inZone[c.view.slots[slot].zone] += n
		}
	}
}

// uncount undoes count, and what settle added to it.
func (c *chooser) uncount(owner string) {
	for slot := range c.view.owners[owner] {
		c.counts[slot] = 0
		if c.view.nodes[slot].known {
			c.inZone[c.view.slots[slot].zone] = 0
		}
	}
}

// settle notes where a Pod goes, and takes its room there.
func (c *chooser) settle(k class, i int, slot int32) {
	at := k.pods[i]
	if slot < 0 {
		if c.shape.refused == nil {
			c.shape.refused = c.refuse()
		}
		c.choices[at].Refused = c.shape.refused
		return
	}
	c.choices[at].Node, c.choices[at].Priority = c.view.nodes[slot].Name, k.priority
	c.choices[at].Best, c.choices[at].Survey = c.scores(), c.shape.survey.told
	took := c.shape.at(slot)
	took.owner = k.owner
	took.bill = c.pods[at].bill()
	if c.social {
		took.labels = c.pods[at].Labels
		c.view.meet(&took, 1)
		c.limits.placed(slot)
	}
	c.given = append(c.given, took)
	if k.nominee {
		c.serve(c.pods[at].Key)
	}
	c.view.take(took)
	c.rooms[slot] = 0
	if k.owner != "" {
		c.view.own(k.owner, slot, 1)
		c.counts[slot]++
		c.inZone[c.view.slots[slot].zone]++
	}
}
