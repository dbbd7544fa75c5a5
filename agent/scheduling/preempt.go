package scheduling

import (
	"cmp"
	"slices"
)

// Preemption lists the Pods to stop on a node to make room for a higher-priority Pod.
type Preemption struct {
	Node string
	Pods []string // keys, lowest priority first
}

// cost is the cost of a preemption. Costs are ordered by the highest victim priority, then by the
// number of victims, then by the sum of their priorities.
type cost struct {
	highest int32
	pods    int
	sum     int64
}

func (c cost) compare(o cost) int {
	return cmp.Or(cmp.Compare(c.highest, o.highest), cmp.Compare(c.pods, o.pods), cmp.Compare(c.sum, o.sum))
}

// Preempt finds the fewest and lowest-priority Pods whose removal lets an unschedulable Pod fit on
// a node. It returns nil if there is no such node.
//
// guard is called once per node, and returns a function that reports whether a Pod may be
// preempted. Preempt calls that function for each candidate Pod in turn, so the function must take
// its earlier approvals into account.
func (v *View) Preempt(p Pod, guard func() func(key string) bool) *Preemption {
	priority, known := v.Priority(p.Shape)
	if !known || priority.NonPreempting || v.Forbids(&p) != nil {
		return nil
	}
	lower := map[int32][]string{} // by slot
	for key, at := range v.pods {
		if at.priority < priority.Value && !at.terminating {
			lower[at.slot] = append(lower[at.slot], key)
		}
	}
	if len(lower) == 0 {
		return nil
	}
	v.compact()
	c := newChooser(v, []Pod{p})
	for k := range c.classes() {
		c.enter(k)
		c.reserveAhead(k)
		c.reservePeers(k)
	}
	defer c.unreserve(0)
	var best *Preemption
	var bestCost cost
	for _, node := range c.shape.candidates {
		keys := lower[node.slot]
		if len(keys) == 0 {
			continue
		}
		slices.SortFunc(keys, func(a, b string) int {
			return cmp.Or(cmp.Compare(v.pods[a].priority, v.pods[b].priority), cmp.Compare(a, b))
		})
		allowed := guard()
		keys = c.victims(slices.DeleteFunc(keys, func(key string) bool { return !allowed(key) }), node.slot)
		if len(keys) == 0 {
			continue
		}
		candidateCost := cost{pods: len(keys), highest: v.pods[keys[len(keys)-1]].priority}
		for _, key := range keys {
			candidateCost.sum += int64(v.pods[key].priority)
		}
		name := v.nodes[node.slot].Name
		if best == nil || cmp.Or(candidateCost.compare(bestCost), cmp.Compare(name, best.Node)) < 0 {
			best = &Preemption{Node: name, Pods: keys}
			bestCost = candidateCost
		}
	}
	return best
}

// victims returns the subset of keys that must be removed for the current Pod to fit on the node in
// slot, or nil if removing all of them is not enough. Higher-priority Pods are spared first.
func (c *chooser) victims(keys []string, slot int32) []string {
	fitsWithout := func(without []string) (ok bool) {
		c.view.Without(without, func() {
			c.limit(&c.pods[0])
			ok = c.fits(slot) && c.limits.failed(slot) == 0
		})
		return ok
	}
	if len(keys) == 0 || !fitsWithout(keys) {
		return nil
	}
	for i := len(keys) - 1; i >= 0; i-- {
		if rest := slices.Delete(slices.Clone(keys), i, i+1); fitsWithout(rest) {
			keys = rest
		}
	}
	return keys
}

// Suppose calls do with a function that adds Pods to the view temporarily. The Pods are removed
// when do returns.
func (v *View) Suppose(do func(put func(Pod))) {
	gained := v.generation
	var keys []string
	do(func(p Pod) {
		v.PutPod(p)
		keys = append(keys, p.Key)
	})
	for _, key := range keys {
		v.RemovePod(key)
	}
	v.generation = gained
}

// Priority describes a PriorityClass. Higher values are scheduled first.
type Priority struct {
	Value         int32
	NonPreempting bool // Pods of this class never preempt others
}

// PutClass adds or replaces a PriorityClass. The class with the empty name is the default.
func (v *View) PutClass(name string, p Priority) {
	if existing, ok := v.classes[name]; !ok || existing != p {
		v.classes[name] = p
		v.defaultClass = v.classes[""]
		v.generation++
	}
}

// RemoveClass removes a PriorityClass. Pending Pods that reference it become unschedulable.
func (v *View) RemoveClass(name string) {
	delete(v.classes, name)
	v.defaultClass = v.classes[""]
}

// Priority returns the priority of a Pod of shape s. It returns false if the class does not exist.
func (v *View) Priority(s *Shape) (Priority, bool) {
	p := v.defaultClass
	ok := true
	if s.Class != "" {
		p, ok = v.classes[s.Class]
	}
	if s.Priority != nil {
		p.Value = *s.Priority
		ok = true
	}
	return p, ok
}

// HasLowerPriority reports whether any placed Pod has a priority below value.
func (v *View) HasLowerPriority(value int32) bool {
	for p := range v.priorities {
		if p < value {
			return true
		}
	}
	return false
}

func (v *View) countPriority(at *placed, delta int) {
	v.priorities[at.priority] += delta
	if v.priorities[at.priority] == 0 {
		delete(v.priorities, at.priority)
	}
}
