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

// clockSkew allows for clock differences between leaders. A Pod that was created up to this long
// before an eviction still counts as the evicted Pod's replacement.
const clockSkew = time.Minute

// startsFirst reports whether a replacement is started before the old Pod is stopped.
func (w strategy) startsFirst() bool { return !w.recreate && !w.exclusive && w.surge > 0 }

// applyEvictions cancels premature removals. It keeps an evicted Pod until the Pod's replacement is
// available, and for as long as no node could run a replacement. It also keeps the Pods that a
// disruption budget protects.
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

// replaceEvicted removes one evicted Pod for each replacement that is available.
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
	serving := 0 // serving excludes replacements that are not available yet
	available := 0
	for _, list := range [][]*cache.Pod{e.pods.current, e.pods.base, e.pods.old} {
		for _, p := range list {
			if !p.Active() || gone[p] {
				continue
			}
			ok, left := e.strategy.available(p, now)
			if ok {
				available++
			}
			e.step.requeueIn(left)
			if ok || p.Evicted != "" || p.CreatedAt.Before(first.Add(-clockSkew)) {
				serving++
			}
		}
	}
	spare := min(serving-e.strategy.replicas, available-max(0, e.strategy.replicas-e.strategy.unavailable))
	e.step.removeAll(workload.Surplus(leaving, spare), "")
}

// stopsAllAtOnce reports whether p is outdated and the strategy stops all old Pods together. In
// that case keeping a single Pod would prevent all new Pods from starting.
func (e *rollout) stopsAllAtOnce(p *cache.Pod) bool {
	return (e.strategy.recreate || e.strategy.exclusive) && e.pods.isOutdated(p)
}

// keepUnplaceable cancels the removal of an evicted Pod if no node could run its replacement. It
// applies to strategies that stop a Pod before they create its replacement. If the strategy stops
// several Pods together, keepUnplaceable keeps either all of them or none.
func (e *rollout) keepUnplaceable() {
	var requests []scheduling.Pod
	var gone []string // Pods that exit before their replacements start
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
		requests = append(requests, next)
	}
	if len(leaving) == 0 || e.stopsAllAtOnce(leaving[0].pod) && len(leaving) < e.strategy.replicas {
		return
	}
	e.UpdateLoads()
	var choices []scheduling.Choice
	e.Cache.View.Without(gone, func() { choices = scheduling.Choose(e.Cache.View, requests) })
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
		e.held = "no other node can run pod " + r.pod.Key.Name
		e.step.requeueIn(capacityPollInterval)
	}
	e.step.remove = kept
}

// shape returns the scheduling requirements of new Pods.
func (e *rollout) shape() *scheduling.Shape {
	if e.current != nil {
		return e.shapeOf(e.current)
	}
	return e.Cache.ShapeNew(e.d.Namespace, &e.d.Spec.Template.Spec)
}

// shapeOf returns the scheduling requirements of a new Pod of rev.
func (e *rollout) shapeOf(rev *revision) *scheduling.Shape {
	if _, limited := e.Cache.Limits(rev.key.Namespace); limited {
		if obj, err := e.read(rev); err == nil { // on error, the Revision has changed and the Deployment will be requeued
			return e.Cache.ShapeNew(rev.key.Namespace, &obj.Spec.Template.Spec)
		}
	}
	return rev.shape
}

// capacityPollInterval is how often the controller checks again whether a Pod fits on another node.
const capacityPollInterval = 2 * time.Second

// applyBudgets cancels removals that would violate a disruption budget. Budgets do not protect Pods
// in excess of the replica count. They also do not block a strategy that stops all Pods at once,
// because the user chose that strategy explicitly.
func (e *rollout) applyBudgets(allowance *disruption.Allowance, replaced map[*cache.Pod]bool) {
	ready := 0
	for _, list := range [][]*cache.Pod{e.pods.current, e.pods.base, e.pods.old} {
		for _, p := range list {
			if p.Active() && p.Ready {
				ready++
			}
		}
	}
	exempt := func(p *cache.Pod) bool {
		return !p.Active() || !replaced[p] || e.stopsAllAtOnce(p) || p.Evicted == "" && !p.Ready
	}
	for _, r := range e.step.remove {
		if exempt(r.pod) && r.pod.Active() && r.pod.Ready {
			allowance.Spend(r.pod)
			ready--
		}
	}
	kept := e.step.remove[:0]
	var held []string
	for _, r := range e.step.remove {
		if !exempt(r.pod) && (!r.pod.Ready || ready <= e.strategy.replicas) {
			blocking := allowance.BlockedBy(r.pod)
			if e.batched && len(blocking) == 0 && r.pod.Ready {
				e.step.requeueIn(time.Millisecond) // other workloads in this transaction may use the same budgets
				continue
			}
			if len(blocking) > 0 {
				held = blocking
				e.out.Hold(e.Store, r.pod, core.BlockByBudgets(blocking, !e.strategy.startsFirst() && allowance.NeverAllows(r.pod)))
				continue
			}
		}
		if !exempt(r.pod) && r.pod.Ready {
			allowance.Spend(r.pod)
			ready--
		}
		kept = append(kept, r)
	}
	e.step.remove = kept
	if text := e.out.HeldBy(e.budgets, e.row.Key, held, func() { e.queue.Add(e.row.Key) }); text != "" {
		e.held = text
	}
}
