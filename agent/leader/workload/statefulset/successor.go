package statefulset

import (
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/scheduling"
)

// holdUpdate reports whether a healthy but outdated Pod must be kept because its replacement fits
// on no node. Stopping it would leave the ordinal without a Pod.
func (u *update) holdUpdate(p *cache.Pod) bool {
	refused := u.refuseSuccessor(p)
	if refused == nil {
		return false
	}
	u.held = fmt.Sprintf("pod/%s is not updated because its replacement does not fit on any node: %s", p.Key.Name, refused)
	u.out.RequeueIn(capacityPollInterval)
	return true
}

// refuseSuccessor returns why the replacement of p would fit on no node even after p is gone. It
// returns nil if the replacement fits, possibly by preempting other Pods.
func (u *update) refuseSuccessor(p *cache.Pod) (why *scheduling.Refusal) {
	rev := u.revisions[slices.IndexFunc(u.revisions, func(r *revision) bool { return r.obj.Name == u.strategy.update })]
	next := newPod(u.set, rev.obj, ordinalIn(u.set, p), u.UID(), u.now)
	u.Cache.SetLimits(next)
	request := scheduling.Pod{
		Key: p.Placed().Key + "/again", Owner: u.row.UID, Shape: cache.ShapeFor(next), Labels: &scheduling.Labels{Namespace: u.set.Namespace, Set: next.Labels},
	}
	if p.Ephemeral { // the replacement gets new ephemeral claims
		shape := *request.Shape
		shape.Claims, request.Shape = p.Lasting(), &shape
	}
	u.UpdateLoads()
	view := u.Cache.View
	view.Without([]string{p.Placed().Key}, func() {
		if why = view.Refuse(request); why == nil {
			return
		}
		rank, known := view.Priority(request.Shape)
		if !known || rank.NonPreempting || !view.HasLowerPriority(rank.Value) {
			return
		}
		outlook := scheduling.Outlook{Priority: rank.Value}
		if view.ExplainNoPreemption(request, &outlook); outlook.Without == nil {
			why = nil
		}
	})
	return why
}
