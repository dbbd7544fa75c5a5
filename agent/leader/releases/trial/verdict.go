package trial

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
)

// maxRunPolls limits the wait for the end of the run once the earlier version is up.
const maxRunPolls = 10

// judgeNew follows the first start of the new version, and records the verdict.
func (p *planner) judgeNew() {
	result, done := p.judgeRun(p.t.Settle)
	if !done || !p.overlayIsIntact() { // a full overlay may be the cause of a failure
		return
	}

	switch result.Verdict {
	case "":
		p.actions.Delay = nextCheck(result)
	case release.VerdictPassed:
		p.pass(result)
	default:
		if p.readLog(result.Service) {
			p.reject(result.Verdict, problemOf(result))
		}
	}
}

// judgeRun is like judge, but also fails the new version if its run has failed, as in a migration.
func (p *planner) judgeRun(settle time.Duration) (_ judge.Result, done bool) {
	result, done := p.judge(settle)
	failure := p.h.Run.Failure()
	if failure != nil && result.Cause != release.CauseIsolated {
		result = result.Failure(failure.Service, failure.Message)
	}
	return result, done
}

// overlayIsIntact reports whether the closed run is still a fair test. It aborts the trial if it is not.
func (p *planner) overlayIsIntact() bool {
	if !p.t.Overlaid {
		return true
	}

	result, done := p.poll(WatchOverlay)
	if result.Obstacle != nil {
		p.reject(release.VerdictAborted, result.Obstacle)
		return false
	}
	return done
}

// pass ends the first run, once that has also deleted the obsolete objects.
func (p *planner) pass(result judge.Result) {
	run := p.h.Run
	if run.Active() && p.isLate() {
		p.abort("the release is still " + run.Activity())
		return
	}
	if run.Active() {
		p.actions.Delay = startInterval
		return
	}

	rehearsed, done := p.wasRehearsal()
	if !done {
		return
	}
	p.remark(result.Remarks...)

	switch {
	case rehearsed && p.seen.HasSnapshot:
		p.beginReset()
	case p.t.Overlay != nil:
		p.abort("the snapshot was lost during the rehearsal")
	case rehearsed:
		p.t.Warnings = append(p.t.Warnings, plan.Clip("the new version could not reach "+describeBlocked(p.t)+" during the trial, and keeps the results"))
		p.open()
	default:
		p.open()
	}
}

func (p *planner) isLate() bool { return p.seen.Elapsed >= p.t.Deadline+2*p.t.Settle }

// open accepts the new version.
func (p *planner) open() {
	if !p.seen.HasSnapshot {
		p.t.Warnings = append(p.t.Warnings, "the snapshot was lost during the trial, so an undo cannot include the data")
	}
	if unchecked := p.t.Baseline.Unchecked; len(unchecked) > 0 {
		p.remark("not checked: " + strings.Join(unchecked, ", "))
	}

	p.t.Verdict = release.VerdictPassed
	p.t.Problem = nil
	p.t.Log = nil
	p.t.Stuck = ""
	End(p.h, p.seen.Now)
}

func (p *planner) remark(remarks ...string) {
	for _, text := range remarks {
		if text := plan.Clip(text); !slices.Contains(p.t.Remarks, text) {
			p.t.Remarks = append(slices.Clone(p.t.Remarks), text)
		}
	}
}

// readLog records the log of a service that has failed. service may be empty.
func (p *planner) readLog(service string) (done bool) {
	if service == "" {
		return true
	}

	read, done := p.need(ReadLog)
	p.actions.Service = service
	p.t.Log = read.Log
	return done
}

func problemOf(result judge.Result) *release.Problem {
	return &release.Problem{
		Cause: cmp.Or(result.Cause, release.CauseFailed), Service: result.Service, Message: plan.Clip(result.Reason), Hint: plan.Clip(result.Hint),
	}
}

// judgeEarlier follows the start of the earlier version, which has its outgoing traffic. It opens the
// project whatever the result.
func (p *planner) judgeEarlier() {
	if p.t.Broken { // it would fail, and that says nothing about the new version
		End(p.h, p.seen.Now)
		return
	}

	result, done := p.judge(0)
	if !done {
		return
	}
	if halt := p.h.Run.Halt; halt != nil {
		result = judge.Result{Verdict: release.VerdictAborted, Reason: halt.Message}
	}

	// The run needs one more step. After the trial, it would apply its own, slower checks.
	awaitsRun := p.h.Run.Active() && p.seen.Results[Judge].Passes <= maxRunPolls
	switch {
	case result.Verdict == "":
		p.actions.Delay = nextCheck(result)
	case result.Verdict == release.VerdictPassed && awaitsRun:
		p.actions.Delay = startInterval
	case result.Verdict == release.VerdictPassed:
		End(p.h, p.seen.Now)
	case result.Verdict == release.VerdictFailed && p.t.Verdict == release.VerdictFailed:
		p.revise(release.VerdictInconclusive, p.t.Problem.Message+"; but the earlier version also fails: "+result.Reason)
		p.t.Problem.Hint = `"skein status" shows the details`
		End(p.h, p.seen.Now)
	default:
		p.t.Warnings = append(p.t.Warnings, plan.Clip("the earlier version is not ready: "+result.Reason))
		End(p.h, p.seen.Now)
	}
}

// judge has the project observed, and lets the run start the dependents of the services that are up.
func (p *planner) judge(settle time.Duration) (_ judge.Result, done bool) {
	result, done := p.poll(Judge)
	if !done {
		p.actions.Settle = settle
		return judge.Result{}, false
	}

	for _, s := range result.Seen.Services {
		if s.Up() && !slices.Contains(p.t.Up, s.Name) {
			p.t.Up = append(p.t.Up, s.Name)
		}
	}
	for _, warning := range result.Warnings {
		if !slices.Contains(p.t.Warnings, warning) {
			p.t.Warnings = append(p.t.Warnings, warning)
		}
	}
	p.t.Waiting = shownWait(p.t, result.Seen, result.Judgment)
	return result.Judgment, true
}

func nextCheck(result judge.Result) time.Duration {
	if result.Left > 0 {
		return min(result.Left, slowInterval)
	}
	return startInterval
}

// detailDelay is how long a start may take before the trial shows why each service is not up.
const detailDelay = 20 * time.Second

// shownWait returns the next value of Trial.Waiting. A starting Pod has many reasons in quick succession.
func shownWait(t *release.Trial, seen judge.Observation, result judge.Result) string {
	switch {
	case result.Verdict != "", t.IsStuck():
		return t.Waiting
	case result.Left > 0 && t.Verdict == "":
		return "the new version has started; " + result.Reason
	case result.Left > 0:
		return "the earlier version has started again; " + result.Reason
	case judge.AllUp(seen.Services), seen.Elapsed >= detailDelay:
		return plan.Clip(result.Reason)
	case result.Service != "":
		return "waiting for service " + result.Service
	}
	return t.Waiting
}
