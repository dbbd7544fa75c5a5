package trial

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	maxBlocked = 3 // servers in release.Trial.Blocked
	// resetInterval is short, because visitors wait, and no change of the project ends a revert.
	resetInterval = 50 * time.Millisecond
	// stuckInterval separates the checks of a second run that has failed.
	stuckInterval = 5 * time.Second
	// quietResumptions is how often a second run begins again before its failure is reported.
	quietResumptions = 2
	maxResumptions   = 10
)

// wasRehearsal reports whether the results of a run that has passed must be discarded, because it had an
// overlay, or may have given up on a server.
func (p *planner) wasRehearsal() (rehearsed, done bool) {
	if !p.t.Rehearses || p.t.Unisolated {
		return false, true
	}

	result, done := p.poll(FindBlocked)
	if !done {
		return false, false
	}
	p.t.Blocked = result.Blocked[:min(len(result.Blocked), maxBlocked)]
	return p.t.Overlay != nil || len(result.Blocked) > 0 || result.Problem != "", true
}

func describeBlocked(t *release.Trial) string {
	return cmp.Or(strings.Join(t.Blocked, ", "), "other servers")
}

// beginReset plans the second run, which stays paused until TrialRepeating.
func (p *planner) beginReset() {
	var reverted []string
	for _, claim := range Data(p.h) {
		reverted = append(reverted, claim.Claim)
	}
	plan.Repeat(p.h.Run, reverted)
	enterPhase(p.t, release.TrialResetting)
}

// reset discards the writes of a rehearsal. The project keeps the new objects, and can still be undone.
func (p *planner) reset() {
	if !p.completes(EndRehearsal) {
		return
	}
	p.t.Overlaid = false

	if p.completes(Revert) && p.completes(Reset) && p.hasDirectories() {
		enterPhase(p.t, release.TrialRepeating)
	}
}

// completes repeats a task of the reset until it has nothing left to wait for, or aborts the trial.
func (p *planner) completes(task Task) bool {
	const failure = "cannot discard the rehearsal: "

	result, done := p.poll(task)
	switch {
	case !done:
	case result.Problem == "" && result.Running == "":
		return true
	case result.Problem != "" && p.seen.Elapsed >= refusedUndoTime:
		p.abort(failure + result.Problem)
	case p.seen.Elapsed >= stopTimeout:
		p.abort(failure + fmt.Sprintf("%s is still busy after %s", result.Running, stopTimeout))
	default:
		p.actions.Delay = resetInterval
	}
	return false
}

// repeat follows the second run. That has no way back, so the project stays closed while it fails.
func (p *planner) repeat() {
	switch {
	case p.t.IsStuck() && p.seen.TakenDown:
		End(p.h, p.seen.Now)
	case p.h.Undo != nil, p.h.Run == nil: // a user's undo has replaced the run; see Join
		p.actions.Delay = stuckInterval
	case p.t.Resuming:
		p.resetFailed()
	default:
		p.judgeAgain()
	}
}

func (p *planner) judgeAgain() {
	var settle time.Duration
	if p.t.IsStuck() { // a version that keeps crashing is up now and then
		settle = p.t.Settle
	}
	result, done := p.judgeRun(settle)
	if !done {
		return
	}

	run := p.h.Run
	switch {
	case result.Verdict == "":
		p.actions.Delay = nextCheck(result)
	case result.Verdict != release.VerdictPassed:
		p.failAgain(result)
	case p.t.IsStuck() && p.seen.HasStopped: // without Pods, any version passes
		p.actions.Delay = stuckInterval
	case run.Active() && p.isLate():
		p.stayClosed(judge.Result{Verdict: release.VerdictAborted, Reason: "the release is still " + run.Activity()})
	case run.Active():
		p.actions.Delay = startInterval
	default:
		p.t.Remarks = result.Remarks // those of the rehearsal may no longer hold
		if len(p.t.Blocked) > 0 {
			p.remark("it ran twice, because the rehearsal had blocked its traffic to " + describeBlocked(p.t))
		}
		p.open()
	}
}

// failAgain resumes a second run that a node or a leader may have interrupted, or else reports its failure.
func (p *planner) failAgain(result judge.Result) {
	interrupted := p.t.Term != p.seen.Term || p.seen.Disturbance != ""
	recovered := p.t.Generation != p.seen.Generation       // the run may have ended long ago
	failedByItself := p.t.Verdict == release.VerdictFailed // a user may be repairing the data
	mayResume := interrupted && !recovered && !failedByItself && p.t.Resumed < maxResumptions
	if !mayResume || result.Verdict != release.VerdictFailed {
		p.stayClosed(result)
		return
	}

	result.Verdict = release.VerdictAborted
	if p.t.Resumed >= quietResumptions && !p.stayClosed(result) {
		return
	}

	plan.Resume(p.h.Run)
	p.t.Term = p.seen.Term
	p.t.Up = nil
	p.t.Resumed++
	p.t.Resuming = true
}

func (p *planner) resetFailed() {
	result, done := p.poll(ResetFailed)
	switch {
	case !done:
	case result.Running == "", p.isLate(): // a Job that is not reset fails the run again
		p.t.Resuming = false

		// The Job may have restarted before its database. Without a term, the next failure also counts as an interruption.
		if result.HasJob {
			p.t.Term = ""
		}
	default:
		p.actions.Delay = pollInterval
	}
}

// stayClosed records the first failure of a second run, and the first one that blames its version.
func (p *planner) stayClosed(result judge.Result) (done bool) {
	blames := result.Verdict == release.VerdictFailed && p.t.Verdict != release.VerdictFailed
	if blames || !p.t.IsStuck() {
		if !p.readLog(result.Service) {
			return false
		}
		p.t.Verdict = result.Verdict
		p.t.Problem = problemOf(result)
		p.t.Stuck = p.t.Problem.Message
	}

	p.actions.Delay = stuckInterval
	return true
}
