package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
)

// Findings are the results of Actions.Examine and Actions.Judge.
type Findings struct {
	Baseline *release.Inspection
	Failing  string // see release.Review
	Verdict  release.Verdict
	Problem  *release.Problem // set for every verdict except release.VerdictPassed
	Remarks  []string
}

// awaitsReview reports whether the outcome of the run depends on its review.
func (p *planner) awaitsReview() bool { return p.Review.Undecided() && p.Failure() == nil }

// review records the findings, and rolls back a version that has not passed.
func (p *planner) review() {
	if !p.awaitsReview() {
		return
	}

	found := p.seen.Findings
	if p.Review.Baseline == nil {
		p.Review.Baseline = found.Baseline
	}
	p.Review.Failing = found.Failing
	p.Review.Verdict = found.Verdict
	p.Review.Remarks = found.Remarks
	if found.Problem != nil {
		p.reject(*found.Problem)
	}
}

// reject halts the run, and returns the services that may have caused a problem. A page can fail
// because of any of them. One with data may have upgraded its files, so it returns only if it has
// failed itself, or if no other service has changed.
func (p *planner) reject(problem release.Problem) {
	changed := p.Select(func(s *release.Step) bool {
		mayReturn := p.mayReturn(s) && !s.IsJob() && !lacksFallback(s)
		return mayReturn && s.NewProgram && s.In(release.StepUpdating, release.StepUpdated)
	})
	suspects := slices.DeleteFunc(slices.Clone(changed), func(s *release.Step) bool {
		return len(s.Volumes) > 0 && s.Service != problem.Service
	})
	if len(suspects) == 0 {
		suspects = changed
	}

	if len(suspects) > 0 && p.Review.Verdict == release.VerdictFailed {
		problem.Cause = release.CauseRolledBack
	}
	p.HaltFor(&problem)
	for _, s := range suspects {
		s.State = release.StepReturning
		s.Problem = &problem
	}
}
