package statefulset

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/scheduling"
)

// holdUpdate reports whether a healthy but outdated Pod must be kept because its replacement fits
// on no node, or because its node lacks the new images. Stopping it would leave the ordinal without
// a running Pod.
func (u *update) holdUpdate(p *cache.Pod) (bool, error) {
	rev := u.revisions[slices.IndexFunc(u.revisions, func(r *revision) bool { return r.obj.Name == u.strategy.update })]
	next := newPod(u.set, rev.obj, ordinalIn(u.set, p), u.UID(), u.now)
	u.Cache.SetLimits(next)
	refused := u.refuseSuccessor(p, next)
	if refused == nil {
		u.ApplyAccount(next, u.set)
		return u.imageGate().Holds(p, next)
	}
	u.held = fmt.Sprintf("pod/%s is not updated because its replacement does not fit on any node: %s", p.Key.Name, refused)
	u.out.RequeueIn(capacityPollInterval)
	return true, nil
}

func (u *update) imageGate() workload.ImageGate {
	return workload.ImageGate{Term: u.Term, Out: &u.out, Revision: u.strategy.update, Deferred: u.gone != nil}
}

// refuseSuccessor returns why next, the replacement of p, would fit on no node even after p is gone.
// It returns nil if the replacement fits, possibly by preempting other Pods.
func (u *update) refuseSuccessor(p *cache.Pod, next *corev1.Pod) (why *scheduling.Refusal) {
	request := scheduling.Pod{
		Key: p.Placed().Key + "/again", Owner: u.row.UID, Shape: cache.ShapeFor(next), Labels: &scheduling.Labels{Namespace: u.set.Namespace, Set: next.Labels},
	}
	if p.Ephemeral { // the replacement gets new ephemeral claims
		shape := *request.Shape
		shape.Claims = p.Lasting()
		request.Shape = &shape
	}
	u.UpdateLoads()
	view := u.Cache.View
	view.Without([]string{p.Placed().Key}, func() {
		why = view.Refuse(request)
		if why == nil {
			return
		}
		rank, known := view.Priority(request.Shape)
		if !known || rank.NonPreempting || !view.HasLowerPriority(rank.Value) {
			return
		}
		outlook := scheduling.Outlook{Priority: rank.Value}
		view.ExplainNoPreemption(request, &outlook)
		if outlook.Without == nil {
			why = nil
		}
	})
	return why
}
