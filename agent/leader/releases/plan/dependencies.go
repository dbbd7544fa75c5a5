package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// optionalTimeout is how long a service waits for a dependency that it can start without. In an undo,
// that is every dependency, because the way back must not depend on a broken service.
const optionalTimeout = 2 * time.Minute

// beginSteps begins each pending step whose dependencies allow it.
func (p *planner) beginSteps() {
	if p.seen.Paused || p.Review.NeedsBaseline() {
		return
	}

	for _, s := range p.In(release.StepPending) {
		if p.Halt != nil || !p.mayBegin(s) {
			continue
		}

		s.State = release.StepPreparing
		if !s.HasWork() && s.Service != "" {
			s.State = release.StepUpdated
		}
	}
}

// mayBegin reports whether the dependencies of a step are met. If one never will be, it halts the run.
func (p *planner) mayBegin(s *release.Step) bool {
	may := true
	for _, e := range s.Needs {
		dependency := p.Step(e.On)
		met, failure := p.check(e, dependency)

		switch {
		case met:
		case failure == nil:
			may = false
		case p.IsUndo():
			p.Warn("service " + e.On + " was not ready, so the other services were started without it")
		case e.Optional:
			p.excuse(dependency, failure)
		default:
			p.HaltFor(failure)
			may = false
		}
	}
	return may
}

// excuse accepts the failure of a dependency, unless another service requires it.
func (p *planner) excuse(s *release.Step, failure *release.Problem) {
	edges := p.edgesTo(s)
	required := slices.ContainsFunc(edges, func(e depgraph.Edge) bool { return !e.Optional })
	if required || len(edges) == 0 || s.Excused {
		return
	}

	s.Excused = true
	p.Warn("optional dependency " + s.Service + " failed: " + failure.Message)
}

// edgesTo returns the dependencies of the pending steps on a service.
func (p *planner) edgesTo(s *release.Step) (edges []depgraph.Edge) {
	for _, other := range p.In(release.StepPending) {
		for _, e := range other.Needs {
			if e.On == s.Service {
				edges = append(edges, e)
			}
		}
	}
	return edges
}

// check reports whether a dependency is met, or else why it has failed. It returns neither while that
// is open.
func (p *planner) check(e depgraph.Edge, s *release.Step) (met bool, failure *release.Problem) {
	if !s.Written() || s.KeptStopped {
		return false, nil
	}

	seen := p.seen.Services[s.Service]
	fail := func(format string, args ...any) (bool, *release.Problem) {
		return false, problem(release.CauseNotReady, s, "dependency "+e.On+" "+fmt.Sprintf(format, args...), seen.Hint)
	}

	timeout := p.timeoutOf(s)
	if e.Optional || p.IsUndo() {
		timeout = optionalTimeout + e.Timeout
	} else if s.In(release.StepUpdating) {
		timeout = 0 // the step has a deadline
	}
	code, exited := seen.ExitCodes[e.Container]

	switch {
	case !s.Returns() && meets(e, s, seen):
		return true, nil
	case s.Problem != nil:
		return false, s.Problem
	case s.Returns():
		return fail("was rolled back")
	case exited && !s.IsJob():
		return fail("exited with code %d", code)
	case seen.Health == Failed:
		return fail("failed: %s", seen.Reason)
	case e.Condition == depgraph.Healthy && seen.Unhealthy != "":
		return fail("is unhealthy: %s", seen.Unhealthy)
	case timeout > 0 && seen.Elapsed >= timeout:
		return fail("is not ready after %s", timeout)
	}
	return false, nil
}

func meets(e depgraph.Edge, s *release.Step, seen Status) bool {
	code, exited := seen.ExitCodes[e.Container]
	started := slices.Contains(seen.Started, e.Container)
	healthy := seen.Health == Healthy || seen.Available

	switch {
	case s.IsJob() && e.Condition != depgraph.Started:
		return healthy
	case e.Condition == depgraph.Completed:
		return exited && code == 0
	case e.Condition == depgraph.Started:
		return started || healthy
	}
	return healthy && !exited
}
