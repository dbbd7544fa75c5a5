package trial

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/applyhint"
)

const (
	// crashMargin is how much longer than a crashed version the earlier one is watched.
	crashMargin = time.Second
	// maxRunPolls limits the wait for the end of the run once the earlier version is up.
	maxRunPolls = 10
)

// judgeNew follows the start of the new version, and records the verdict.
func (p *planner) judgeNew() {
	result, done := p.judge(p.t.Settle)
	if !done {
		return
	}
	if failure := p.h.Run.Failure(); failure != nil {
		result = judge.Result{Verdict: release.VerdictFailed, Service: failure.Service, Reason: failure.Message}
	}

	switch result.Verdict {
	case "":
		p.actions.Delay = nextCheck(result)
	case release.VerdictPassed:
		p.pass()
	default:
		p.fail(result)
	}
}

// pass opens the project, once the run has also deleted the obsolete objects.
func (p *planner) pass() {
	run := p.h.Run
	late := p.seen.Elapsed >= p.t.Deadline+2*p.t.Settle
	if run.Active() && late {
		p.abort("the release is still " + run.Activity())
		return
	}
	if run.Active() {
		p.actions.Delay = startInterval
		return
	}

	if !p.seen.HasSnapshot {
		p.t.Warnings = append(p.t.Warnings, "the snapshot was lost during the trial, so an undo cannot include the data")
	}
	p.t.Verdict = release.VerdictPassed
	End(p.h, p.seen.Now)
}

func (p *planner) fail(result judge.Result) {
	if result.Service != "" {
		read, done := p.need(ReadLog)
		if !done {
			p.actions.Service = result.Service
			return
		}
		p.t.Log = read.Log
	}

	p.t.CrashedAfter = result.CrashedAfter
	p.reject(result.Verdict, &release.Problem{Cause: release.CauseFailed, Service: result.Service, Message: plan.Clip(result.Reason)})
}

// judgeEarlier follows the start of the earlier version, and opens the project whatever the result. If
// that version fails too, it may need the internet, so it gets a second start with outgoing traffic.
func (p *planner) judgeEarlier() {
	if p.t.Retried && !p.restartFailed() {
		return
	}

	var settle time.Duration
	if p.t.CrashedAfter > 0 && !p.t.Retried {
		settle = min(p.t.CrashedAfter+crashMargin, p.t.Settle)
	}
	result, done := p.judge(settle)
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
	case result.Verdict == release.VerdictFailed && !p.t.Retried:
		p.retry(result)
	default:
		p.t.Warnings = append(p.t.Warnings, plan.Clip("the earlier version is not ready: "+result.Reason))
		End(p.h, p.seen.Now)
	}
}

// retry begins the phase again, with outgoing traffic.
func (p *planner) retry(result judge.Result) {
	p.t.Retried = true
	p.t.Up = slices.DeleteFunc(p.t.Up, func(service string) bool { return service == result.Service })
	if p.t.Verdict != release.VerdictFailed {
		return
	}

	p.revise(release.VerdictInconclusive, "the project cannot be tried, because the earlier version also fails while it is closed: "+result.Reason)
	p.t.Problem.Hint = "it may need the internet or another project to start; to update it without a trial, " + applyhint.Run(p.h.Namespace, "--pull")
}

func (p *planner) restartFailed() (done bool) {
	if _, done := p.need(Confirm); !done { // a node that lags only makes the start fail again
		return false
	}
	_, done = p.need(RestartFailed)
	return done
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
	case result.Verdict != "":
		return t.Waiting
	case result.Left > 0 && t.Undecided():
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
