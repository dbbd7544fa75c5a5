package releases

import (
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object/release"
)

// abortTrial rejects a trial for a reason that does not blame its version.
func (c *Controller) abortTrial(h *history.Copy, reason string) error {
	return c.rejectTrial(h, release.VerdictAborted, &release.Problem{Cause: release.CauseInterrupted, Message: plan.Clip(reason)})
}

// rejectTrial records the verdict against an undecided trial, and begins the shortest way back.
func (c *Controller) rejectTrial(h *history.Copy, verdict release.Verdict, problem *release.Problem) error {
	t := h.Trial
	t.Verdict = verdict
	t.Problem = problem
	h.Run = nil

	in, err := c.live.Input(h.Namespace)
	if err != nil {
		return err
	}
	if t.In(release.TrialStarting) {
		trial.EnterPhase(t, release.TrialUndoing)
		tried := h.Head()
		images := tried.Images // also those of the services that have not begun
		err := c.histories.Capture(h, tried, in.Live)
		tried.Images = images
		tried.Ended = c.live.Now()
		return err
	}

	// Neither objects nor data have changed.
	h.Releases = h.Releases[:len(h.Releases)-1]
	h.Head().Data = nil
	t.Number = 0
	if t.In(release.TrialPreparing, release.TrialHolding) {
		trial.End(h.History, c.term.Now())
		return nil
	}

	in.Desired = in.Live
	in.Dependencies = plan.RecordedGraph(h.Head(), in.Live)
	run := plan.Compile(in)
	plan.KeepExited(run)
	plan.FromStop(run, t.Exited)
	run.ID = c.term.UID()
	t.Recovery = run.ID
	return c.histories.StartRun(h, run)
}
