package deployment

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// A Pod stops counting against the quota as soon as its deletion is requested. New Pods of the same
// Deployment take the freed quota in the same transaction. Otherwise, other Pods that are waiting
// for quota would take it first, and the Deployment would have fewer Pods after the rollout than
// before.

// freesQuota returns the keys of the Pods that free quota in this step.
func (e *rollout) freesQuota() (keys []string) {
	for _, r := range e.step.remove {
		if p := r.pod; p.Node != "" && p.Active() && p.Evicted == "" {
			keys = append(keys, p.Placed().Key)
		}
	}
	return keys
}

// keepQuota moves the Pod creations of the next step into this step if this step removes Pods that
// count against a full quota. The new Pods can then take the freed quota. keepQuota reports whether
// it moved any.
func (e *rollout) keepQuota() bool {
	if !slices.ContainsFunc(e.step.remove, func(r removal) bool { return e.fillsQuota(r.pod) }) ||
		slices.ContainsFunc(e.pods.old, func(p *cache.Pod) bool { return p.Evicted != "" }) { // replacements of evicted Pods need no quota
		return false
	}
	removed := map[*cache.Pod]bool{}
	for _, r := range e.step.remove {
		removed[r.pod] = true
	}
	after := e.pods
	for _, pods := range []*[]*cache.Pod{&after.current, &after.base, &after.old} {
		*pods = slices.Clone(*pods)
		for i, p := range *pods {
			if removed[p] {
				stopping := *p
				stopping.Deleting = true
				(*pods)[i] = &stopping
			}
		}
	}
	if next := e.strategy.Plan(after, time.Now()); next.create+next.restore > e.step.create+e.step.restore {
		e.step.create = next.create
		e.step.restore = next.restore
		return true
	}
	return false
}

// fillsQuota reports whether p counts against a quota that would reject one more Pod like p.
func (e *rollout) fillsQuota(p *cache.Pod) bool {
	return p.Node != "" && p.Active() && e.lacksQuota(p)
}

// lacksQuota reports whether a quota would reject one more Pod like p.
func (e *rollout) lacksQuota(p *cache.Pod) bool {
	probe := p.Placed()
	probe.Node = ""
	return overQuota(scheduling.Choice{Refused: e.Cache.View.Forbids(&probe)})
}

// yieldsToQuota reports whether the rollout may stop one Pod more than maxUnavailable allows when
// the quota is full. It returns false if maxUnavailable is explicitly 0, or if there is only one
// replica.
func (w strategy) yieldsToQuota() bool { return w.roundedDown && w.replicas > 1 }

// holdsQuota returns an old Pod that may be stopped before its replacement starts, or nil. An old
// Pod qualifies if a new Pod is waiting for the old Pod's share of the quota and can take that
// share in the same step.
func (e *rollout) holdsQuota() (found *cache.Pod) {
	if !e.strategy.yieldsToQuota() || len(e.pods.old) == 0 {
		return nil
	}
	newPods := slices.Concat(e.pods.current, e.pods.base)
	i := slices.IndexFunc(newPods, (*cache.Pod).Waiting) // one is enough: the new Pods are identical
	if i < 0 || len(newPods[i].Shape.Claims) > 0 || !e.lacksQuota(newPods[i]) {
		return nil
	}
	view := e.Cache.View
	request := newPods[i].Placed()
	alongside := request
	alongside.Replacement = true
	if view.Refuse(alongside) != nil {
		return nil // other Pods would take the quota while the new Pod waits for node capacity
	}
	running := slices.DeleteFunc(slices.Clone(e.pods.old), func(p *cache.Pod) bool { return p.Node == "" || p.Evicted != "" || !p.Active() })
	for _, old := range workload.Surplus(running, len(running)) {
		view.Without([]string{old.Placed().Key}, func() {
			if view.Refuse(request) == nil {
				found = old
			}
		})
		if found != nil {
			break
		}
	}
	return found
}

// quotaReason explains why a Pod is missing during a rollout whose maxUnavailable rounds down to 0.
// It returns "" if quota is not the cause.
func (e *rollout) quotaReason() string {
	const why = "old Pods are stopped first, one at a time, because the quota does not allow a surge Pod"
	if e.pods.holdsQuota != nil {
		return why
	}
	// While the first new Pod is on trial, the waiting Pod belongs to the proven revision.
	waitsForQuota := func(p *cache.Pod) bool { return p.Waiting() && e.lacksQuota(p) }
	if e.strategy.yieldsToQuota() && slices.ContainsFunc(e.pods.old, waitsForQuota) && slices.ContainsFunc(e.pods.current, (*cache.Pod).Holds) {
		return why
	}
	return ""
}

func overQuota(c scheduling.Choice) bool {
	return c.Refused != nil && c.Refused.Has(scheduling.OverQuota)
}

// choose picks nodes for new Pods.
func (e *rollout) choose(requests []scheduling.Pod) (choices []scheduling.Choice) {
	view := e.Cache.View
	lost := workload.PlacedKeys(e.without)
	view.Without(lost, func() { choices = scheduling.Choose(view, requests) })
	if len(e.freed) == 0 || !slices.ContainsFunc(choices, overQuota) {
		return choices
	}
	var afterFree []scheduling.Choice
	view.Without(slices.Concat(lost, e.freed), func() { afterFree = scheduling.Choose(view, requests) })
	for i := range requests {
		if overQuota(choices[i]) && afterFree[i].Refused == nil && len(e.freed) > 0 {
			requests[i].Replacement = true
			e.freed = e.freed[1:]
		}
	}
	// A terminating Pod frees its quota immediately, but holds its node capacity until it exits.
	view.Without(lost, func() { choices = scheduling.Choose(view, requests) })
	return choices
}

// takeQuota schedules new Pods that are waiting for the quota that old Pods free in this step.
func (e *rollout) takeQuota() error {
	e.freed = e.freesQuota()
	if len(e.freed) == 0 {
		return nil
	}
	var waiting []*cache.Pod
	var requests []scheduling.Pod
	for _, p := range slices.Concat(e.pods.current, e.pods.base) {
		removing := slices.ContainsFunc(e.step.remove, func(r removal) bool { return r.pod == p })
		if p.Waiting() && !removing && len(p.Shape.Claims) == 0 && e.Cache.View.Forbids(new(p.Placed())) != nil {
			waiting = append(waiting, p)
			requests = append(requests, p.Placed())
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	for i, c := range e.choose(requests) {
		if c.Refused != nil {
			continue
		}
		row, ok := e.Store.Get(waiting[i].Key)
		if !ok || row.Version != waiting[i].Version { // the old Pod must not be removed unless this Pod is scheduled
			return &state.ConflictError{Key: waiting[i].Key, Want: waiting[i].Version}
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		controller.SetScheduled(pod, c, e.now)
		object.RecordPlacement(pod, c)
		if err := e.out.Put(pod, row.Version); err != nil {
			return err
		}
		requests[i].Node = c.Node
		e.out.Scheduled = append(e.out.Scheduled, requests[i])
		e.out.AddEvent(controller.AboutPod(waiting[i]), corev1.EventTypeNormal, "Scheduled", "assigned to %s", c.Node)
	}
	return nil
}

// needsUnavailable returns a hint for the user if a new Pod is waiting for node capacity or quota
// that an old Pod holds, and the strategy does not allow stopping the old Pod first. Otherwise it
// returns "".
func (e *rollout) needsUnavailable(waiting *cache.Pod) string {
	if e.strategy.unavailable > 0 || e.strategy.recreate {
		return ""
	}
	for _, old := range e.pods.old {
		if old.Node == "" || !old.Active() || old.Evicted != "" {
			continue
		}
		var refused *scheduling.Refusal
		e.Cache.View.Without([]string{old.Placed().Key}, func() { refused = e.Cache.View.Refuse(waiting.Placed()) })
		if refused == nil {
			return "old Pods are kept until there is room for a new one; set maxUnavailable: 1 to stop an old Pod first"
		}
	}
	return ""
}
