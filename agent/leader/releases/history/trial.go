package history

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object/release"
)

// CommitTrial stores a decision of package trial, and records an Event if the trial has ended.
func (c *Catalog) CommitTrial(ctx context.Context, h *Copy, actions trial.Actions) error {
	if err := c.addLiveObjects(h, actions); err != nil {
		return err
	}
	if err := c.Commit(ctx, h); err != nil {
		return err
	}

	switch t := h.Trial; {
	case t.Active():
	case t.Verdict == release.VerdictPassed:
		c.Event(h, corev1.EventTypeNormal, "TrialPassed", h.Label(t.Number)+" passed its trial")
	default:
		c.Event(h, corev1.EventTypeWarning, "TrialEnded", t.Problem.Message+"; "+t.Summary())
	}
	return nil
}

// AbortTrial rejects an undecided trial for a reason that does not blame its version.
func (c *Catalog) AbortTrial(ctx context.Context, h *Copy, reason string) error {
	next, actions := trial.Abort(h.History, reason, c.term.Now(), c.term.UID())
	h.History = next
	return c.CommitTrial(ctx, h, actions)
}

// addLiveObjects makes the changes of a decision that need the project's objects.
func (c *Catalog) addLiveObjects(h *Copy, actions trial.Actions) error {
	if actions.Capture == 0 && !actions.Restart {
		return nil
	}
	in, err := c.live.Input(h.Namespace)
	if err != nil {
		return err
	}
	if actions.Restart {
		return c.restart(h, in)
	}

	r := h.Numbered(actions.Capture)
	desired := r.Images
	err = c.Capture(h, r, in.Live)
	if r.Number == h.Trial.Number {
		r.Images = desired // also those of the services that have not begun
	}
	return err
}

// restart adds the run that starts the unchanged services after an abort.
func (c *Catalog) restart(h *Copy, in plan.Input) error {
	in.Desired = in.Live
	in.Unchanged = true
	in.Dependencies = plan.RecordedGraph(h.Head(), in.Live)

	run := plan.Compile(in)
	plan.KeepExited(run)
	plan.FromStop(run, h.Trial.Exited)
	run.ID = h.Trial.Recovery
	return c.StartRun(h, run)
}
