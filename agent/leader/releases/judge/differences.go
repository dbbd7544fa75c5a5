package judge

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/object/release"
)

// A program that is still starting differs from the earlier version too. These are the times for which
// the judge waits for a difference to disappear, unless the program shows progress.
const (
	changeTime = time.Minute
	briefTime  = 10 * time.Second // for an unused port, and under IgnoreChange
)

// A difference from the baseline is one that no status and no service shows as an error.
type difference struct {
	Result         // if it stays; without a verdict, its reason becomes a remark
	subject string // the address of a page, or another unique name
	timeout time.Duration
}

// pending is the history of the differences with one subject.
type pending struct {
	difference
	present bool
	since   stopwatch
	expired bool
}

// Differs reports whether an observation with pages has an error or a difference. The judge may then need
// several samples to see progress.
func Differs(baseline *release.Inspection, o Observation) bool {
	hasError := slices.ContainsFunc(o.Pages, func(page release.Page) bool { return PageError(baseline, page) != "" })
	return hasError || len(differencesOf(&Rules{Baseline: *baseline}, o)) > 0
}

func differencesOf(rules *Rules, o Observation) (found []difference) {
	if !rules.Baseline.Detailed {
		return nil
	}

	for _, page := range o.Pages {
		found = append(found, pageDifference(rules, page))
	}
	for _, s := range o.Services {
		found = append(found, portDifference(rules, s.Name, o.Ports[s.Name]), unfinished(s, o.Ports[s.Name]))
	}
	found = append(found, unprovenCheck(rules, o.Pages))
	return slices.DeleteFunc(found, func(d difference) bool { return d.Reason == "" })
}

func pageDifference(rules *Rules, page release.Page) difference {
	baseline := &rules.Baseline
	d := difference{Result: Result{Service: page.Service}, subject: page.Address, timeout: changeTime}
	if failsCheck(baseline, page) {
		d.Verdict = release.VerdictFailed
		d.Reason = DescribeCheck(baseline.Check, page)
		return d
	}

	before := baseline.Page(page.Address)
	if before != nil && isSuccess(before.Status) && rejectsHost(page) {
		d.Reason = fmt.Sprintf("the front page %s now responds with status %d; it may accept only its own host name", page.Address, page.Status)
		d.timeout = 0
		return d
	}

	d.Reason = pageChange(baseline, page)
	if d.Reason == "" {
		return d
	}
	reported := slices.IndexFunc(rules.Reported, func(remark string) bool { return sameWords(remark, d.Reason) })
	switch {
	case rules.OnChange == RejectChange:
		d.Verdict = release.VerdictFailed
		d.Hint = "if the new page is correct, install the version without a trial: " + applyhint.Run(rules.Project, "--pull") +
			"; x-skein.trial.check replaces the comparison"
	case rules.OnChange == IgnoreChange:
		d.timeout = briefTime
	case reported >= 0:
		d.Reason = rules.Reported[reported]
		d.timeout = 0
	}
	return d
}

func portDifference(rules *Rules, service string, open []int32) difference {
	closed := closedPorts(&rules.Baseline, service, open)
	if len(closed) == 0 || len(open) == 0 { // a service that is up without any port has no replicas
		return difference{}
	}

	reason := "service " + service + " no longer listens on " + DescribePorts(closed) + ", which had no known client"
	d := difference{Result: Result{Service: service, Reason: reason}, subject: "ports of " + service, timeout: briefTime}
	if slices.Contains(rules.Reported, reason) {
		d.timeout = 0
	}
	return d
}

// unfinished waits for a service that had exited in the earlier version, because it may be a migration on
// which nothing depends. It may also be a worker that is meant to keep running.
func unfinished(s Service, open []int32) difference {
	isServer := s.Checked || len(open) > 0
	if !s.RanOnce || !s.Running || isServer {
		return difference{}
	}

	reason := "service " + s.Name + " had exited in the earlier version, and is still running"
	return difference{Result: Result{Service: s.Name, Reason: reason}, subject: "exit of " + s.Name, timeout: changeTime}
}

// unprovenCheck requires one site to pass trial.check if none of them did in the earlier version. If
// none does, the option may be wrong, so the version is not blamed.
func unprovenCheck(rules *Rules, pages []release.Page) difference {
	check := rules.Baseline.Check
	if check.Path == "" || rules.OnChange == IgnoreChange {
		return difference{}
	}

	const prefix = "no site passes trial.check in either version"
	d := difference{Result: Result{Verdict: release.VerdictAborted, Reason: prefix, Hint: CheckHint}, subject: "trial.check", timeout: changeTime}
	for _, page := range slices.Backward(pages) {
		if page.Check == nil {
			continue
		}

		before := rules.Baseline.Page(page.Address)
		passedBefore := before != nil && before.Check.Passes()
		if passedBefore || page.Check.Passes() {
			return difference{}
		}
		d.Service = page.Service
		d.Reason = prefix + ": " + DescribeCheck(check, page)
	}
	return d
}

// CheckHint is the hint for a trial.check that no site passes.
const CheckHint = "set x-skein.trial.check to a path and a text that both the running and the new version serve, or remove it"

// trackDifferences updates j.differences.
func (j *Judge) trackDifferences(o Observation) {
	present := map[string]bool{}
	for _, d := range differencesOf(&j.rules, o) {
		if j.differences[d.subject] == nil {
			j.differences[d.subject] = &pending{}
		}
		j.differences[d.subject].difference = d
		present[d.subject] = true
	}

	for subject, p := range j.differences {
		if p.present && !present[subject] {
			present[subject] = isRateLimited(o.Pages, subject) // which hides the page
		}
		if p.present && !present[subject] && !p.expired {
			j.passing = stopwatch{} // the program has only now finished its start
		}

		p.present = present[subject]
		if p.present && !j.awaits(o, p) {
			p.expired = true
		}
	}
}

func isRateLimited(pages []release.Page, address string) bool {
	return slices.ContainsFunc(pages, func(page release.Page) bool {
		status := page.Status
		if page.Check != nil {
			status = page.Check.Status
		}
		return page.Address == address && status == http.StatusTooManyRequests
	})
}

// awaits reports whether a difference may still disappear. Method await applies the deadline to fatal ones.
func (j *Judge) awaits(o Observation, p *pending) bool {
	waited := p.since.read(o.Elapsed)
	switch {
	case p.timeout == 0:
		return false
	case p.Verdict == "" && o.Elapsed >= j.rules.Deadline:
		return false
	case j.rules.OnChange == IgnoreChange && waited >= changeTime:
		return false
	}
	return waited < p.timeout || j.progresses(o, p.Service)
}

func (j *Judge) presentDifferences() (present []*pending) {
	for _, subject := range slices.Sorted(maps.Keys(j.differences)) {
		if p := j.differences[subject]; p.present {
			present = append(present, p)
		}
	}
	return present
}

func (j *Judge) fatalDifferences(o Observation) (failing []failingCheck) {
	for _, p := range j.presentDifferences() {
		if p.Verdict != "" {
			failing = append(failing, failingCheck{Result: p.Result, expired: !j.awaits(o, p)})
		}
	}
	return failing
}

// remarks describes the differences, unless one of them is still awaited.
func (j *Judge) remarks() (remarks []string, awaited *pending) {
	for _, p := range j.presentDifferences() {
		if !p.expired {
			return nil, p
		}
		if j.rules.OnChange != IgnoreChange {
			remarks = append(remarks, p.Reason)
		}
	}
	return remarks, nil
}
