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

// A Pod that is asked to stop counts in no quota from then on. New Pods of its Deployment take what it
// leaves in the same transaction: others that wait for the quota would be faster, and the Deployment
// had fewer Pods after a rollout than before.

// freesQuota lists the Pods that leave something of a quota in this step.
func (e *rollout) freesQuota() (keys []string) {
	for _, r := range e.step.remove {
		if p := r.pod; p.Node != "" && p.Active() && p.Evicted == "" {
			keys = append(keys, p.Placed().Key)
		}
	}
	return keys
}

// keepQuota makes the Pods in this step that the next one would make, where those that go leave
// something of a full quota.
func (e *rollout) keepQuota() {
	if !slices.ContainsFunc(e.step.remove, func(r removal) bool { return e.fillsQuota(r.pod) }) ||
		slices.ContainsFunc(e.pods.old, func(p *cache.Pod) bool { return p.Evicted != "" }) { // their replacements need no quota
		return
	}
	goes := map[*cache.Pod]bool{}
	for _, r := range e.step.remove {
		goes[r.pod] = true
	}
	after := e.pods
	for _, pods := range []*[]*cache.Pod{&after.current, &after.base, &after.old} {
		*pods = slices.Clone(*pods)
		for i, p := range *pods {
			if goes[p] {
				stopping := *p
				stopping.Deleting = true
				(*pods)[i] = &stopping
			}
		}
	}
	if next := e.strategy.Plan(after, time.Now()); next.create+next.restore > e.step.create+e.step.restore {
		e.step.create, e.step.restore = next.create, next.restore
	}
}

// fillsQuota tells whether a Pod counts in a quota that takes no other like it.
func (e *rollout) fillsQuota(p *cache.Pod) bool {
	return p.Node != "" && p.Active() && e.lacksQuota(p)
}

// lacksQuota tells whether a quota refuses one more Pod like this.
func (e *rollout) lacksQuota(p *cache.Pod) bool {
	like := p.Placed()
	like.Node = ""
	return overQuota(scheduling.Choice{Refused: e.Cache.View.Forbids(&like)})
}

// yieldsToQuota tells whether a full quota lets one Pod go first beyond maxUnavailable. It does not where
// that is written as 0, nor for the only replica.
func (w strategy) yieldsToQuota() bool { return w.roundedDown && w.replicas > 1 }

// holdsQuota returns an old Pod that may go first, as a new one waits for its part of a quota and can
// take that in the same step.
func (e *rollout) holdsQuota() (found *cache.Pod) {
	if !e.strategy.yieldsToQuota() || len(e.pods.old) == 0 {
		return nil
	}
	fresh := slices.Concat(e.pods.current, e.pods.base)
	i := slices.IndexFunc(fresh, (*cache.Pod).Waiting) // the others are alike
	if i < 0 || len(fresh[i].Shape.Claims) > 0 || !e.lacksQuota(fresh[i]) {
		return nil
	}
	view, asked := e.Cache.View, fresh[i].Placed()
	beside := asked
	if beside.Instead = true; view.Refuse(beside) != nil {
		return nil // what stops has its room on the node until it has stopped, and others would take the quota meanwhile
	}
	running := slices.DeleteFunc(slices.Clone(e.pods.old), func(p *cache.Pod) bool { return p.Node == "" || p.Evicted != "" || !p.Active() })
	for _, old := range workload.Surplus(running, len(running)) {
		view.Without([]string{old.Placed().Key}, func() {
			if view.Refuse(asked) == nil {
				found = old
			}
		})
		if found != nil {
			break
		}
	}
	return found
}

// goesFirst says why a Pod is missing during a rollout whose maxUnavailable is rounded down to 0; empty
// if no quota is the reason.
func (e *rollout) goesFirst() string {
	const why = "one old Pod at a time goes first, as the quota has no room for a surplus Pod"
	if e.pods.holdsQuota != nil {
		return why
	}
	// During the trial of the first new Pod, the one that waits is of the proven revision.
	waits := func(p *cache.Pod) bool { return p.Waiting() && e.lacksQuota(p) }
	if e.strategy.yieldsToQuota() && slices.ContainsFunc(e.pods.old, waits) && slices.ContainsFunc(e.pods.current, (*cache.Pod).Holds) {
		return why
	}
	return ""
}

func overQuota(c scheduling.Choice) bool {
	return c.Refused != nil && c.Refused.Has(scheduling.OverQuota)
}

// choose places new Pods.
func (e *rollout) choose(asked []scheduling.Pod) (choices []scheduling.Choice) {
	view, lost := e.Cache.View, workload.PlacedKeys(e.without)
	view.Without(lost, func() { choices = scheduling.Choose(view, asked) })
	if len(e.freed) == 0 || !slices.ContainsFunc(choices, overQuota) {
		return choices
	}
	var later []scheduling.Choice
	view.Without(slices.Concat(lost, e.freed), func() { later = scheduling.Choose(view, asked) })
	for i := range asked {
		if overQuota(choices[i]) && later[i].Refused == nil && len(e.freed) > 0 {
			asked[i].Instead, e.freed = true, e.freed[1:]
		}
	}
	// What stops has its room on the node until it has stopped.
	view.Without(lost, func() { choices = scheduling.Choose(view, asked) })
	return choices
}

// takeQuota places new Pods that wait for what old ones leave of a quota in this step.
func (e *rollout) takeQuota() error {
	if e.freed = e.freesQuota(); len(e.freed) == 0 {
		return nil
	}
	var waiting []*cache.Pod
	var asked []scheduling.Pod
	for _, p := range slices.Concat(e.pods.current, e.pods.base) {
		leaves := slices.ContainsFunc(e.step.remove, func(r removal) bool { return r.pod == p })
		if p.Waiting() && !leaves && len(p.Shape.Claims) == 0 && e.Cache.View.Forbids(new(p.Placed())) != nil {
			waiting, asked = append(waiting, p), append(asked, p.Placed())
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	for i, c := range e.choose(asked) {
		if c.Refused != nil {
			continue
		}
		row, there := e.Store.Get(waiting[i].Key)
		if !there || row.Version != waiting[i].Version { // the old Pod must not go without it
			return &state.ConflictError{Key: waiting[i].Key, Want: waiting[i].Version}
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		controller.SetScheduled(pod, c, e.now)
		object.NotePlaced(pod, c)
		if err := e.out.Put(pod, row.Version); err != nil {
			return err
		}
		asked[i].Node = c.Node
		e.out.Made = append(e.out.Made, asked[i])
		e.out.AddEvent(controller.AboutPod(waiting[i]), corev1.EventTypeNormal, "Scheduled", "placed on %s", c.Node)
	}
	return nil
}

// needsUnavailable says what to do where a new Pod waits for the room, or for the part of a quota, that
// an old one has, which may not go first.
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
			return "the old Pods stay until there is room beside them; maxUnavailable: 1 lets one go first"
		}
	}
	return ""
}
