// Package judge decides whether a version of a project works, from a series of observations of its
// start. It reads no clock and has no side effects.
package judge

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// A Result is the decision after an Observation.
type Result struct {
	Verdict release.Verdict // empty if there is none yet
	Service string          // may be empty
	Reason  string          // for the verdict or for the wait
	Cause   release.Cause   // of a verdict against the version; empty means release.CauseFailed
	Hint    string
	Remarks []string // differences that do not fail the version
	// Failing is true if the wait is for a check that does not pass yet.
	Failing bool
	// Left is the rest of the settling time, while all checks pass.
	Left time.Duration
	// Replace lists the stopped Pods that get a second start.
	Replace []string
	// Excuses has, by service, the blocked server that would explain its failure.
	Excuses map[string]string
}

// Failure returns the verdict for a service that has failed at the time of r. Callers use it for
// failures that an Observation does not show, such as that of a Job.
func (r Result) Failure(service, reason string) Result {
	if excuse := r.Excuses[service]; excuse != "" {
		return isolated(service, excuse, reason)
	}
	return Result{Verdict: release.VerdictFailed, Service: service, Reason: reason}
}

// A Judge follows one start of a project.
type Judge struct {
	rules       Rules
	services    map[string]*record
	differences map[string]*pending // by difference.subject
	progress    progress
	blocks      blocks

	passing stopwatch
	failing stopwatch
	errors  stopwatch // since the first error of a front page
}

// A stopwatch measures the time since its first reading.
type stopwatch struct {
	running bool
	start   time.Duration
}

func (w *stopwatch) read(now time.Duration) time.Duration {
	if !w.running {
		*w = stopwatch{running: true, start: now}
	}
	return now - w.start
}

// New returns a Judge.
func New(rules Rules) *Judge {
	return &Judge{
		rules: rules, services: map[string]*record{}, differences: map[string]*pending{},
		progress: progress{spans: map[string][]span{}, logged: map[string]time.Duration{}},
		blocks:   blocks{series: map[attempt]*series{}},
	}
}

// Observe takes the next observation into account.
func (j *Judge) Observe(o Observation) Result {
	j.progress.add(o)
	if j.rules.Closed {
		j.blocks.add(o.Samples)
	}

	result := j.decide(o)
	result.Excuses = j.excuses(o)
	if result.Verdict != release.VerdictFailed {
		return result
	}
	if result.Excuses[result.Service] == "" {
		return j.mentionBlock(result)
	}

	excused := result.Failure(result.Service, result.Reason)
	excused.Excuses = result.Excuses
	return excused
}

func (j *Judge) decide(o Observation) Result {
	var replace []string
	for _, s := range o.Services {
		result := j.checkService(o, s)
		if result.Verdict != "" {
			return result
		}
		replace = append(replace, result.Replace...)
	}

	failing := j.failingChecks(o)
	if len(failing) == 0 {
		j.failing = stopwatch{}
		return j.settle(o)
	}

	j.passing = stopwatch{}
	result := j.await(o, failing)
	result.Replace = replace
	return result
}

// A failingCheck is a check that does not pass yet.
type failingCheck struct {
	Result       // if its time is up
	expired bool // its own time limit, which is shorter than the deadline, has passed
}

func failed(service, reason string) failingCheck {
	return failingCheck{Result: Result{Verdict: release.VerdictFailed, Service: service, Reason: reason}}
}

func undecidable(reason string) failingCheck {
	return failingCheck{Result: Result{Verdict: release.VerdictAborted, Reason: reason}}
}

// failingChecks returns those of the first stage that has any: the services, the pages' status, their content.
func (j *Judge) failingChecks(o Observation) (failing []failingCheck) {
	if o.Incomplete != "" {
		return []failingCheck{undecidable(o.Incomplete)}
	}

	for _, s := range o.Services {
		if s.Begun && !s.Up() {
			failing = append(failing, failed(s.Name, "service "+s.Name+" is not up: "+s.Waiting))
		}
	}
	if len(failing) > 0 {
		return failing
	}
	if !AllUp(o.Services) {
		return []failingCheck{undecidable("not all services have started")}
	}

	failing = j.pageErrors(o)
	if len(failing) > 0 {
		return failing
	}
	j.trackDifferences(o)
	return j.fatalDifferences(o)
}

// await decides whether to keep waiting for checks that do not pass.
func (j *Judge) await(o Observation, failing []failingCheck) Result {
	first := failing[0]
	if first.expired {
		return first.Result
	}

	failingFor := j.failing.read(o.Elapsed)
	working := slices.IndexFunc(failing, func(c failingCheck) bool { return j.progresses(o, c.Service) })
	if working < 0 && failingFor >= isolationTime {
		for _, c := range failing {
			if excuse := j.lastingBlock(o, c.Service); excuse != "" {
				return isolated(c.Service, excuse, c.Reason)
			}
		}
	}

	logging := slices.IndexFunc(failing, func(c failingCheck) bool { return j.logsProgress(o, c.Service) })
	switch {
	case o.Elapsed < j.rules.Deadline:
		return Result{Service: first.Service, Reason: first.Reason, Failing: true}
	case working >= 0:
		return j.tooSlow(o, failing[working])
	case logging >= 0:
		return j.tooSlow(o, failing[logging])
	}

	limit := j.rules.Deadline.String()
	if !j.rules.Moved { // a move has no such option
		limit += " (trial.deadline)"
	}
	first.Reason = "after " + limit + ", " + first.Reason
	return first.Result
}

// settle decides whether a version that passes all checks has done so for long enough.
func (j *Judge) settle(o Observation) Result {
	left := j.rules.Settle - j.passing.read(o.Elapsed)
	remarks, awaited := j.remarks()
	if awaited != nil {
		return Result{Service: awaited.Service, Reason: awaited.Reason}
	}
	if left > 0 {
		return Result{Reason: "watching it for " + j.rules.Settle.String(), Left: left}
	}

	watchesCrashes := j.rules.Baseline.Detailed && j.rules.OnChange != IgnoreChange
	for _, s := range o.Services {
		left := j.services[s.Name].provenAt - o.Elapsed
		if watchesCrashes && !s.IsJob && left > 0 {
			return Result{Reason: "watching service " + s.Name + " for longer than it ran before it exited", Left: left}
		}
	}
	return Result{Verdict: release.VerdictPassed, Remarks: remarks}
}
