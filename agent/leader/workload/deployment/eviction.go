package deployment

import (
	"cmp"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
)

// clockSkew is how long before a Pod is marked its siblings may have been made that
// count as its replacement: clocks of leaders differ.
const clockSkew = time.Minute

// startsFirst tells whether a Pod is replaced by making the new one first.
func (w strategy) startsFirst() bool { return !w.recreate && !w.exclusive && w.surge > 0 }

// applyEvictions keeps what the plan would take away too soon: an evicted Pod stays until
// another stands in for it, or where nothing would run it, and none goes that a budget
// needs.
func (e *rollout) applyEvictions() {
	replaced := map[*cache.Pod]bool{}
	var leaving []*cache.Pod
	for _, p := range e.pods.old {
		replaced[p] = true
		if p.Evicted != "" && p.Active() && p.Ready {
			leaving = append(leaving, p)
		}
	}
	if len(leaving) > 0 {
		if e.strategy.startsFirst() {
			e.replaceEvicted(leaving)
		} else {
			e.keepUnplaceable()
		}
	}
	if left := e.budgets.DisruptionsAllowed(e.d.Namespace); left != nil {
		e.applyBudgets(left, replaced)
	}
}

// replaceEvicted takes away as many evicted Pods as others stand in for.
func (e *rollout) replaceEvicted(leaving []*cache.Pod) {
	gone := map[*cache.Pod]bool{}
	kept := e.step.remove[:0]
	for _, r := range e.step.remove {
		if r.pod.Evicted == "" || !r.pod.Ready || !r.pod.Active() {
			kept = append(kept, r)
			gone[r.pod] = true
		}
	}
	e.step.remove = kept
	first := leaving[0].Eviction.At
	for _, p := range leaving {
		if p.Eviction.At.Before(first) {
			first = p.Eviction.At
		}
	}
	now := time.Now()
	stand, available := 0, 0 // Pods, without those that are still to become replacements
	for _, list := range [][]*cache.Pod{e.pods.current, e.pods.base, e.pods.old} {
		for _, p := range list {
			if !p.Active() || gone[p] {
				continue
			}
			ok, left := e.strategy.available(p, now)
			if ok {
				available++
			}
			e.step.lookAgain(left)
			if ok || p.Evicted != "" || p.CreatedAt.Before(first.Add(-clockSkew)) {
				stand++
			}
		}
	}
	spare := min(stand-e.strategy.replicas, available-max(0, e.strategy.replicas-e.strategy.unavailable))
	e.step.removeAll(workload.Surplus(leaving, spare), "")
}

// stopsAllAtOnce tells whether a Pod goes with all others, as another version is wanted and the
// strategy has it so: then none may be kept alone, as nothing new begins beside it.
func (e *rollout) stopsAllAtOnce(p *cache.Pod) bool {
	return (e.strategy.recreate || e.strategy.exclusive) && e.pods.isOutdated(p)
}

// keepUnplaceable keeps Pods that are to be stopped before they are made again, where no node
// would take them then. Of those that go at once it keeps all or none.
func (e *rollout) keepUnplaceable() {
	var asked []scheduling.Pod
	var gone []string // who ends before the next one begins
	var leaving, kept []removal
	for _, r := range e.step.remove {
		if r.pod.Evicted == "" || !r.pod.Active() || !r.pod.Ready {
			kept = append(kept, r)
			continue
		}
		leaving = append(leaving, r)
		gone = append(gone, r.pod.Placed().Key)
		next := e.Replacement(r.pod)
		if e.pods.isOutdated(r.pod) {
			next.Shape = e.shape()
		}
		asked = append(asked, next)
	}
	if len(leaving) == 0 || e.stopsAllAtOnce(leaving[0].pod) && len(leaving) < e.strategy.replicas {
		return
	}
	e.UpdateLoads()
	var choices []scheduling.Choice
	e.Cache.View.Without(gone, func() { choices = scheduling.Choose(e.Cache.View, asked) })
	var first *scheduling.Refusal
	for _, c := range choices {
		first = cmp.Or(first, c.Refused)
	}
	for i, r := range leaving {
		refused := choices[i].Refused
		if e.stopsAllAtOnce(r.pod) {
			refused = first
		}
		if refused == nil {
			kept = append(kept, r)
			continue
		}
		e.out.Hold(e.Store, r.pod, core.BlockByRoom(refused.String()))
		e.held = "no other node would run pod " + r.pod.Key.Name
		e.step.lookAgain(lookForRoom)
	}
	e.step.remove = kept
}

// shape is what new Pods ask of their node.
func (e *rollout) shape() *scheduling.Shape {
	if e.current != nil {
		return e.shapeOf(e.current)
	}
	return e.Cache.ShapeNew(e.d.Namespace, &e.d.Spec.Template.Spec)
}

// shapeOf is what a new Pod of a revision would ask of its node.
func (e *rollout) shapeOf(rev *revision) *scheduling.Shape {
	if _, limited := e.Cache.Limits(rev.key.Namespace); limited {
		if full, err := e.read(rev); err == nil { // else it has changed, and is looked at again
			return e.Cache.ShapeNew(rev.key.Namespace, &full.Spec.Template.Spec)
		}
	}
	return rev.shape
}

// lookForRoom is how often a Pod that fits nowhere else is looked at again.
const lookForRoom = 2 * time.Second

// applyBudgets keeps what budgets need. What a Deployment has beyond its replicas is no
// budget's, and a strategy that stops all Pods at once is what a person has asked for.
func (e *rollout) applyBudgets(left *disruption.Allowance, replaced map[*cache.Pod]bool) {
	ready := 0
	for _, list := range [][]*cache.Pod{e.pods.current, e.pods.base, e.pods.old} {
		for _, p := range list {
			if p.Active() && p.Ready {
				ready++
			}
		}
	}
	free := func(p *cache.Pod) bool {
		return !p.Active() || !replaced[p] || e.stopsAllAtOnce(p) || p.Evicted == "" && !p.Ready
	}
	for _, r := range e.step.remove {
		if free(r.pod) && r.pod.Active() && r.pod.Ready {
			left.Spend(r.pod)
			ready--
		}
	}
	kept := e.step.remove[:0]
	var held []string
	for _, r := range e.step.remove {
		if !free(r.pod) && (!r.pod.Ready || ready <= e.strategy.replicas) {
			against := left.Against(r.pod)
			if e.batched && len(against) == 0 && r.pod.Ready {
				e.step.lookAgain(time.Millisecond) // others spend of the same budgets in this transaction
				continue
			}
			if len(against) > 0 {
				held = against
				e.out.Hold(e.Store, r.pod, core.BlockByBudgets(against, !e.strategy.startsFirst() && left.Never(r.pod)))
				continue
			}
		}
		if !free(r.pod) && r.pod.Ready {
			left.Spend(r.pod)
			ready--
		}
		kept = append(kept, r)
	}
	e.step.remove = kept
	if text := e.out.HeldBy(e.budgets, e.row.Key, held, func() { e.queue.Add(e.row.Key) }); text != "" {
		e.held = text
	}
}
