package scheduling

import (
	"cmp"
	"slices"
)

// A Preemption is the Pods that make room on a node for one that is more important.
type Preemption struct {
	Node string
	Pods []string // keys, the least important first
}

// cost is what a preemption takes: the most important Pod counts first, then how many there are.
type cost struct {
	highest int32
	pods    int
	sum     int64
}

func (c cost) compare(o cost) int {
	return cmp.Or(cmp.Compare(c.highest, o.highest), cmp.Compare(c.pods, o.pods), cmp.Compare(c.sum, o.sum))
}

// Preempt finds the fewest and least important Pods to stop so that a node takes a Pod that none takes
// now; nil if no node would. guard is called for each node, and answers with who may go there: it is
// asked about one Pod after the other, and a yes counts.
func (v *View) Preempt(p Pod, guard func() func(key string) bool) *Preemption {
	mine, known := v.Priority(p.Shape)
	if !known || mine.Patient || v.Forbids(&p) != nil {
		return nil
	}
	less := map[int32][]string{} // by slot
	for key, at := range v.pods {
		if at.priority < mine.Value && !at.leaving {
			less[at.slot] = append(less[at.slot], key)
		}
	}
	if len(less) == 0 {
		return nil
	}
	v.tidy()
	c := newChooser(v, []Pod{p})
	for k := range c.classes() {
		c.enter(k)
		c.keep(k)
		c.keepPeers(k)
	}
	defer c.unkeep(0)
	var best *Preemption
	var least cost
	for _, node := range c.shape.candidates {
		keys := less[node.slot]
		if len(keys) == 0 {
			continue
		}
		slices.SortFunc(keys, func(a, b string) int {
			return cmp.Or(cmp.Compare(v.pods[a].priority, v.pods[b].priority), cmp.Compare(a, b))
		})
		may := guard()
		keys = c.victims(slices.DeleteFunc(keys, func(key string) bool { return !may(key) }), node.slot)
		if len(keys) == 0 {
			continue
		}
		takes := cost{pods: len(keys), highest: v.pods[keys[len(keys)-1]].priority}
		for _, key := range keys {
			takes.sum += int64(v.pods[key].priority)
		}
		name := v.nodes[node.slot].Name
		if best == nil || cmp.Or(takes.compare(least), cmp.Compare(name, best.Node)) < 0 {
			best, least = &Preemption{Node: name, Pods: keys}, takes
		}
	}
	return best
}

// victims returns those of some Pods that have to go so that their node takes the Pod at hand, nil if
// that is not enough. The most important stay if they can.
func (c *chooser) victims(keys []string, slot int32) []string {
	takes := func(without []string) (yes bool) {
		c.view.Without(without, func() {
			c.limit(&c.pods[0])
			yes = c.fits(slot) && c.limits.failed(slot) == 0
		})
		return yes
	}
	if len(keys) == 0 || !takes(keys) {
		return nil
	}
	for i := len(keys) - 1; i >= 0; i-- {
		if rest := slices.Delete(slices.Clone(keys), i, i+1); takes(rest) {
			keys = rest
		}
	}
	return keys
}

// Suppose does something as if the Pods were there that it puts.
func (v *View) Suppose(do func(put func(Pod))) {
	gained := v.gained
	var keys []string
	do(func(p Pod) {
		v.PutPod(p)
		keys = append(keys, p.Key)
	})
	for _, key := range keys {
		v.RemovePod(key)
	}
	v.gained = gained
}

// A Priority is how important the Pods of a class are: the greater comes first.
type Priority struct {
	Value   int32
	Patient bool // they wait for room, and push nobody out
}

// PutClass says what the Pods of a class count. The one without a name is that of Pods that name
// none.
func (v *View) PutClass(name string, p Priority) {
	if have, there := v.classes[name]; !there || have != p {
		v.classes[name] = p
		v.usual = v.classes[""]
		v.gained++
	}
}

// RemoveClass forgets a class. Pods that name it and have no node fit nowhere.
func (v *View) RemoveClass(name string) {
	delete(v.classes, name)
	v.usual = v.classes[""]
}

// Priority returns what a Pod of a shape counts, and false if there is no such class.
func (v *View) Priority(s *Shape) (Priority, bool) {
	p, there := v.usual, true
	if s.Class != "" {
		p, there = v.classes[s.Class]
	}
	if s.Priority != nil {
		p.Value, there = *s.Priority, true
	}
	return p, there
}

// Less tells whether some placed Pod is less important than a value.
func (v *View) Less(value int32) bool {
	for p := range v.ranks {
		if p < value {
			return true
		}
	}
	return false
}

func (v *View) rank(at *placed, by int) {
	if v.ranks[at.priority] += by; v.ranks[at.priority] == 0 {
		delete(v.ranks, at.priority)
	}
}
