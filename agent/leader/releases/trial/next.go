// Package trial decides how the trial of a release proceeds. It reads no clock and has no side effects.
//
// Each phase is one method of planner, which requests tasks until it can enter another phase. A new phase
// needs such a method, an entry in Next, and rows in TestNext. See ../../DESIGN.md.
package trial

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
)

// Delays between two observations.
const (
	startInterval = 200 * time.Millisecond // of starting services
	pollInterval  = 250 * time.Millisecond
	slowInterval  = time.Second
)

type planner struct {
	h       *release.History
	t       *release.Trial
	seen    Observed
	actions Actions
}

func newPlanner(h *release.History, seen Observed) *planner {
	next := plan.Clone(h)
	return &planner{h: next, t: next.Trial, seen: seen}
}

// Next returns the next state of a History with an active trial, and its actions. The caller must store
// the state before it carries out a task.
func Next(h *release.History, seen Observed) (*release.History, Actions) {
	p := newPlanner(h, seen)
	if p.handleDisturbance() {
		return p.h, p.actions
	}

	switch p.t.Phase {
	case release.TrialPreparing:
		p.prepare()
	case release.TrialHolding:
		p.hold()
	case release.TrialStopping:
		p.stop()
	case release.TrialClosing:
		p.close()
	case release.TrialSaving:
		p.save()
	case release.TrialStarting:
		p.judgeNew()
	case release.TrialResetting:
		p.reset()
	case release.TrialRepeating:
		p.repeat()
	case release.TrialUndoing:
		p.undo()
	case release.TrialRecovering:
		p.judgeEarlier()
	}
	return p.h, p.actions
}

// Abort is like Next for an undecided trial that a user ends.
func Abort(h *release.History, reason string, now time.Time, newID string) (*release.History, Actions) {
	p := newPlanner(h, Observed{Now: now, NewID: newID})
	p.abort(reason)
	return p.h, p.actions
}

// need returns the result of a task that runs once in a phase. It requests the task if there is none.
func (p *planner) need(task Task) (_ Result, done bool) {
	result, done := p.seen.Results[task]
	if !done {
		p.actions.Task = task
	}
	return result, done
}

// poll is like need for a task that runs again after each wait.
func (p *planner) poll(task Task) (_ Result, done bool) {
	p.actions.Repeat = append(p.actions.Repeat, task)
	return p.need(task)
}

// succeeds is like need, but aborts the trial if the task has failed.
func (p *planner) succeeds(task Task, failure string) bool {
	result, done := p.need(task)
	if result.Problem != "" {
		p.abort(failure + ": " + result.Problem)
		return false
	}
	return done
}

// stamp returns the time with the precision of an object's creation time.
func (p *planner) stamp() time.Time { return p.seen.Now.UTC().Truncate(time.Second) }

// handleDisturbance reports whether something has kept the trial from being a fair test.
func (p *planner) handleDisturbance() bool {
	if p.t.Repeated() {
		return false
	}
	if p.t.Verdict == release.VerdictFailed && p.seen.Disturbance != "" { // the effect can show before its cause
		p.revise(release.VerdictAborted, p.seen.Disturbance+", and "+p.t.Problem.Message)
		return true
	}
	if !p.t.Undecided() {
		return false
	}

	halt := p.h.Run.Halt
	if halt != nil && halt.Service == "" { // a write was refused, or another command has interfered
		p.reject(release.VerdictAborted, halt)
		return true
	}

	if reason := p.reasonToAbort(); reason != "" {
		p.abort(reason)
		return true
	}

	lacksRoom := p.t.In(release.TrialStarting) && p.seen.HasSnapshot && p.seen.FillingDisk != ""
	if lacksRoom {
		p.reject(release.VerdictAborted, &release.Problem{Cause: release.CauseNoRoom, Message: plan.Clip(p.seen.FillingDisk)})
	}
	return lacksRoom
}

// reasonToAbort returns "" if the trial may continue. It does not after a failure of the leader or of a
// node, because that may have interrupted a migration.
func (p *planner) reasonToAbort() string {
	newTerm := p.t.Term != p.seen.Term
	switch {
	case p.t.In(release.TrialPreparing):
		return ""
	case newTerm && p.seen.OnlyNode != "":
		return "node " + p.seen.OnlyNode + " or its agent restarted during the trial"
	case newTerm:
		return "the cluster lost its leader during the trial"
	}
	return p.seen.Disturbance
}

// abort rejects the trial for a reason that does not blame its version.
func (p *planner) abort(reason string) {
	p.reject(release.VerdictAborted, &release.Problem{Cause: release.CauseInterrupted, Message: plan.Clip(reason)})
}

// reject records the verdict against an undecided trial, and begins the shortest way back.
func (p *planner) reject(verdict release.Verdict, problem *release.Problem) {
	p.t.Verdict = verdict
	p.t.Problem = problem
	p.t.Remarks = nil
	p.warnPartialFiles()
	p.h.Run = nil

	if p.t.In(release.TrialStarting, release.TrialResetting) {
		p.forgetDirectories()
		enterPhase(p.t, release.TrialUndoing)
		p.h.Head().Ended = p.stamp()
		p.actions.Capture = p.t.Number
		return
	}

	// Neither objects nor data have changed.
	p.h.Releases = p.h.Releases[:len(p.h.Releases)-1]
	p.h.Head().Data = nil
	p.t.Number = 0
	p.t.Overlaid = false
	if p.t.In(release.TrialPreparing, release.TrialHolding) {
		End(p.h, p.seen.Now)
		return
	}

	enterPhase(p.t, release.TrialRecovering)
	p.t.Recovery = p.seen.NewID
	p.actions.Restart = true
}

// revise replaces a verdict that has blamed the new version.
func (p *planner) revise(verdict release.Verdict, message string) {
	problem := *p.t.Problem
	problem.Message = plan.Clip(message)
	p.t.Problem = &problem
	p.t.Verdict = verdict
}
