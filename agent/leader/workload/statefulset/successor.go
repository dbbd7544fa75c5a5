package statefulset

import (
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/scheduling"
)

// keeps tells whether a healthy Pod stays although its template was replaced, as no node would take
// its successor now: stopped, it would be missing until one does.
func (u *update) keeps(p *cache.Pod) bool {
	refused := u.refuseSuccessor(p)
	if refused == nil {
		return false
	}
	u.held = fmt.Sprintf("pod/%s runs on as it is, as no node would take its replacement: %s", p.Key.Name, refused)
	u.out.LookAgain(lookForRoom)
	return true
}

// refuseSuccessor says why no node would take the Pod that replaces another once that is gone, nil if
// one does, or others would make room for it.
func (u *update) refuseSuccessor(p *cache.Pod) (why *scheduling.Refusal) {
	rev := u.revisions[slices.IndexFunc(u.revisions, func(r *revision) bool { return r.obj.Name == u.strategy.update })]
	next := newPod(u.set, rev.obj, ordinalIn(u.set, p), u.UID(), u.now)
	u.Cache.SetLimits(next)
	asked := scheduling.Pod{
		Key: p.Placed().Key + "/again", Owner: u.row.UID, Shape: cache.ShapeFor(next), Labels: &scheduling.Labels{Namespace: u.set.Namespace, Set: next.Labels},
	}
	if p.Ephemeral { // it gets others
		shape := *asked.Shape
		shape.Claims, asked.Shape = p.Lasting(), &shape
	}
	u.UpdateLoads()
	view := u.Cache.View
	view.Without([]string{p.Placed().Key}, func() {
		if why = view.Refuse(asked); why == nil {
			return
		}
		rank, known := view.Priority(asked.Shape)
		if !known || rank.Patient || !view.Less(rank.Value) {
			return
		}
		outlook := scheduling.Outlook{Priority: rank.Value}
		if view.Futile(asked, &outlook); outlook.Without == nil {
			why = nil
		}
	})
	return why
}
