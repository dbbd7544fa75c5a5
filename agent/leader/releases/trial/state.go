package trial

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
)

func enterPhase(t *release.Trial, phase release.TrialPhase) {
	t.Phase = phase
	t.Waiting = ""
	t.Stuck = ""
	t.Up = nil
}

// Join relates a new run to the active trial, if any. The run either starts the earlier version,
// or is a user's way out of a stuck trial.
func Join(h *release.History, run *release.Run, now time.Time) {
	t := h.Trial
	if !t.Active() || run.ID == t.ID {
		return
	}

	run.Stopped = true
	if run.ID != t.Recovery {
		End(h, now)
		return
	}
	t.Undone = run.IsUndo()
	enterPhase(t, release.TrialRecovering)
}

// End opens the project.
func End(h *release.History, now time.Time) {
	h.Trial.Ended = now.UTC()
	h.Trial.Waiting = ""
	h.Trial.Up = nil
	if !h.Trial.Rehearses { // otherwise the project is compared with it for another day
		h.Trial.Baseline = release.Inspection{}
	}
	if h.Run != nil {
		plan.RecordRun(h)
	}
}

// Record copies the state of the trial to its release. It overrides that of the run, which ends
// before the verdict.
func Record(h *release.History) {
	t := h.Trial
	if t == nil || h.Numbered(t.Number) == nil {
		return
	}

	r := h.Numbered(t.Number)
	r.Verdict = t.Verdict
	if t.Verdict == release.VerdictPassed {
		return
	}
	r.Outcome = t.Outcome()
	r.Problem = t.Problem
	r.Summary = t.Summary()
	for i := range r.Services {
		if s := &r.Services[i]; t.Undone && s.State != release.ServiceUnchanged {
			s.State = release.ServiceRolledBack
		}
	}
}

// Describe names the active trial for a request that must wait.
func Describe(h *release.History) string {
	if h.Trial.Undecided() || h.Trial.Repeated() {
		return "the trial of " + h.Label(h.Trial.Number) + " by " + h.Trial.User
	}
	return "the return to " + h.Label(h.Trial.Previous) + " after a trial"
}
