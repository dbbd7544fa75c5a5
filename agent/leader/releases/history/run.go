package history

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/leader/releases/undo"
	"github.com/skein-dev/skein/agent/object/release"
)

// FollowTime is how long after its end the outcome of a release can change. It exceeds the
// default progress deadline and the trial period of a revision.
const FollowTime = 20 * time.Minute

// Follows reports whether the state of a run can still change. run may be nil.
func (c *Catalog) Follows(run *release.Run) bool {
	if run == nil {
		return false
	}
	recent := !run.Abandoned && c.term.Now().Sub(run.Ended) < FollowTime
	return run.Active() || recent
}

// StartRun makes a compiled run that of the History.
func (c *Catalog) StartRun(h *Copy, run *release.Run) (err error) {
	run.Generation = c.live.Generation()
	run.DataReplaced, err = c.live.NewObserver(h.Namespace).DataReplaced()
	h.Run = run
	trial.Join(h.History, run, c.term.Now())
	plan.RecordRun(h.History)
	return err
}

// CommitRun stores the progress of a History's run, and what follows from it.
func (c *Catalog) CommitRun(ctx context.Context, h *Copy) error {
	plan.RecordRun(h.History)
	freeWritten(h.History)
	undone := undo.FollowRun(h.History, c.live.Now())

	if r := h.Numbered(h.Run.Number); r != nil && !h.Run.Active() {
		live, err := c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
		if err != nil {
			return err
		}
		if err := c.Capture(h, r, live); err != nil {
			return err
		}
	}

	if err := c.Commit(ctx, h); err != nil {
		return err
	}
	if undone {
		c.AnnounceUndo(h)
	}
	return nil
}

// ReplaceRun ends the run of a History, if any, because another one follows.
func (c *Catalog) ReplaceRun(h *Copy) {
	if h.Run.Active() {
		plan.Abandon(h.Run, release.CauseReplaced, "a newer release has replaced it", c.live.Now())
		plan.RecordRun(h.History)
	}
	h.Run = nil
	h.SetAside = nil
}

// SetRunAside is like ReplaceRun, but keeps the run of the newest release, which must have ended.
func (c *Catalog) SetRunAside(h *Copy) {
	last := h.LastRunOf(h.Head())
	c.ReplaceRun(h)
	h.SetAside = last
}
