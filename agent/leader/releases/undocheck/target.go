package undocheck

import (
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/undo"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

func historyHint(h *history.Copy) string {
	return `run "` + h.Command("history") + `" to see the choices`
}

func (c *Checker) projectTarget(h *history.Copy, req Request) (*target, error) {
	if h.Head() == nil {
		return nil, history.Refuse(`each "skein apply" that changes a Compose project records one`, "%s has no releases", h.Subject())
	}
	live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	if err != nil {
		return nil, err
	}
	replaced := undo.EndStuck(h.History, c.live.Now())
	if err := c.histories.Supersede(h, live, live); err != nil {
		return nil, err
	}

	head := h.Head()
	isDown := len(live.Workloads()) == 0
	var r *release.Release
	switch {
	case req.GetTo() != 0:
		r = h.Numbered(req.GetTo())
	case isDown:
		r = head
	default:
		r = h.DefaultTarget(req.GetData())
	}
	switch {
	case r == nil && req.GetTo() != 0:
		return nil, history.Refuse(historyHint(h), "%s has no release %d", h.Subject(), req.GetTo())
	case r == nil:
		return nil, history.Refuse(historyHint(h), "%s has no earlier release", h.Subject())
	case r == head && !isDown:
		return nil, history.Refuse(historyHint(h), "release %d of %s is already running", r.Number, h.Subject())
	case req.GetTo() == 0 && !isDown && h.RepeatsUndo(r, req.GetData()):
		return nil, history.Refuse(`to go to another release, add --to-revision; "`+h.Command("history")+`" lists them`,
			"%s has already returned to release %d", h.Subject(), head.ReturnsTo)
	case req.GetTo() == 0 && req.GetData() && object.DataIsOutdated(c.term.Store, h.History, r):
		return nil, history.Refuse(`choose a release with --to-revision; "`+h.Command("history")+`" lists them`,
			"release %d is the last that succeeded, but its data is more than a day older than release %d", r.Number, head.Number)
	}

	saved, err := c.histories.ReadContent(h, r.Number)
	if err != nil {
		return nil, err
	}
	intent := release.Undo{From: head.Number, To: r.Number, Replaced: replaced}
	return &target{undo: intent, commit: r.Commit, data: r.Data, saved: saved, live: live}, nil
}

func (c *Checker) deploymentTarget(h *history.Copy, req Request) (*target, error) {
	if !req.GetData() {
		return nil, history.Refuse("", "the request names a Deployment, but does not ask for its data")
	}
	rollout, err := c.live.RolloutOf(observe.DeploymentKey(h.Namespace, req.GetDeployment()))
	if err != nil {
		return nil, err
	}
	d := rollout.Deployment
	if d.DeletionTimestamp != nil {
		return nil, history.Refuse("", "%s is being deleted", h.Subject())
	}
	if h.DeploymentUID != d.UID {
		h.History = &release.History{ObjectMeta: h.ObjectMeta, DeploymentUID: d.UID}
	}
	replaced := undo.EndStuck(h.History, c.live.Now())

	rev := rollout.LastGood()
	if req.GetTo() != 0 {
		rev = rollout.Numbered(req.GetTo())
	} else if record := rollout.DataTarget(h.History); record != nil {
		rev = rollout.Named(record.Revision)
	} else if rollout.RollbackTarget != nil {
		rev = rollout.Current()
	}
	switch {
	case rev == nil && req.GetTo() != 0:
		return nil, history.Refuse(historyHint(h), "%s has no revision %d", h.Subject(), req.GetTo())
	case rev == nil:
		return nil, history.Refuse(historyHint(h), "%s has no earlier successful revision", h.Subject())
	}

	desired := d.DeepCopy()
	if err := req.RevertTo(desired, rev); err != nil {
		return nil, err
	}
	newest := rollout.Revisions[0]
	t := &target{
		undo:  release.Undo{From: newest.Spec.Number, To: rev.Spec.Number, Revision: newest.Name, Replaced: replaced},
		saved: plan.Objects{desired}, live: plan.Objects{d},
	}
	if record := h.Newest(func(r *release.Release) bool { return r.Revision == rev.Name }); record != nil {
		t.data = record.Data
	}
	_, err = c.histories.PutContent(h, t.undo.To, t.saved) // admission keeps a Deployment below the limit
	return t, err
}
