package releases

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/checks"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	// moveSettle is shorter than a trial's, because the images and the data have not changed.
	moveSettle = 10 * time.Second
	// moveErrorTime lets a proxy find the services that have just become ready.
	moveErrorTime = 30 * time.Second
	moveInterval  = 500 * time.Millisecond
	// moveDetailDelay is how long a start may take before the progress shows what a service lacks.
	moveDetailDelay = 20 * time.Second
)

// A MovedProject is a project that has moved in from Docker.
type MovedProject struct {
	Namespace string
	Baseline  release.Inspection // of its containers in Docker
	// Judges reports whether a service worked in Docker, and so must work now.
	Judges func(service string) bool
	Exited []string // the services that had exited in Docker
}

// A MoveRequest names the projects that have moved together.
type MoveRequest struct {
	Projects  []MovedProject
	Inspector checks.Inspector
	// Progress gets the reason for the wait after each observation.
	Progress func(MoveResult) error
}

// A MoveResult is a judgment of one project. A passing one has the remarks about all projects.
type MoveResult struct {
	Namespace string
	judge.Result
}

// A movedRun is the judging of one project.
type movedRun struct {
	MovedProject
	judge    *judge.Judge
	observer *observe.Observer
	run      *release.Run
	seen     judge.Observation
}

// JudgeMove watches projects until all of them work as they did in Docker, or one does not. They stay open.
func (c *Controller) JudgeMove(ctx context.Context, req MoveRequest) (MoveResult, error) {
	var group []*movedRun
	for _, p := range req.Projects {
		rules := judge.Rules{
			Project: p.Namespace, Settle: moveSettle, Deadline: release.DefaultDeadline, ErrorTime: moveErrorTime, Baseline: p.Baseline,
			OnChange: judge.RejectChange, Resumed: true, Moved: true,
		}
		group = append(group, &movedRun{MovedProject: p, judge: judge.New(rules), observer: c.live.NewObserver(p.Namespace)})
	}

	start := time.Now()
	for {
		for _, m := range group {
			if err := c.observeMoved(ctx, m, req.Inspector, start); err != nil {
				return MoveResult{}, err
			}
		}
		if ctx.Err() != nil { // the observations may be incomplete
			return MoveResult{}, context.Cause(ctx)
		}

		result, err := c.judgeGroup(ctx, group)
		if result.Verdict != "" || err != nil {
			return result, err
		}
		if err := req.Progress(result); err != nil {
			return MoveResult{}, err
		}

		select {
		case <-time.After(moveInterval):
		case <-ctx.Done():
			return MoveResult{}, context.Cause(ctx)
		}
	}
}

func (c *Controller) observeMoved(ctx context.Context, m *movedRun, inspector checks.Inspector, start time.Time) error {
	h, err := object.ReadHistory(c.term.Store, object.ProjectHistoryKey(m.Namespace))
	if err != nil {
		return err
	}
	if h.Run == nil {
		return history.Refuse("run the command again", "project %s has no release to check", m.Namespace)
	}

	// After an interruption, the last run may have changed only some of the services.
	m.run = new(*h.Run)
	m.run.Steps = slices.Clone(h.Run.Steps)
	for i := range m.run.Steps {
		step := &m.run.Steps[i]
		if !step.HasWork() {
			step.State = release.StepUpdated
		}
		step.Revive = true
		step.New = false // a new service may exit, but these are not new
	}

	m.observer.Next()
	project := checks.Project{Inspector: inspector, Namespace: m.Namespace}
	m.seen, err = project.Observe(ctx, &m.Baseline, start, func(open release.OpenPorts) ([]judge.Service, error) {
		services, err := m.observer.RunServices(m.run, &m.Baseline, m.Exited, open)
		return slices.DeleteFunc(services, func(s judge.Service) bool { return !m.Judges(s.Name) }), err
	})
	return err
}

// judgeGroup returns the result that matters most after one observation of each project.
func (c *Controller) judgeGroup(ctx context.Context, group []*movedRun) (MoveResult, error) {
	starting := slices.IndexFunc(group, func(m *movedRun) bool { return !judge.AllUp(m.seen.Services) })

	var results []MoveResult
	for _, m := range group {
		seen := m.seen
		if starting >= 0 && judge.AllUp(seen.Services) { // its pages may need the other project
			seen.Incomplete = "project " + group[starting].Namespace + " has not started"
		}

		result := m.judge.Observe(seen)
		if result.Verdict == "" {
			result = haltOf(m, asProgress(result, seen))
		}
		if err := c.startAgain(ctx, m.Namespace, result.Replace); err != nil {
			return MoveResult{}, err
		}
		results = append(results, MoveResult{m.Namespace, result})
	}
	return decisive(results, starting), nil
}

// asProgress rewords the wait for a service that is still starting, which would read like a failure.
func asProgress(waiting judge.Result, seen judge.Observation) judge.Result {
	i := slices.IndexFunc(seen.Services, func(s judge.Service) bool { return s.Name == waiting.Service && !s.Up() })
	if i < 0 {
		return waiting
	}

	waiting.Reason = "waiting for service " + waiting.Service
	if seen.Elapsed >= moveDetailDelay {
		waiting.Reason += ": " + seen.Services[i].Waiting
	}
	return waiting
}

// haltOf returns a failure if the release has ended without starting a service, and otherwise waiting.
func haltOf(m *movedRun, waiting judge.Result) judge.Result {
	unstarted := slices.ContainsFunc(m.seen.Services, func(s judge.Service) bool { return !s.Begun })
	if m.run.Active() || m.run.Halt == nil || !unstarted {
		return waiting
	}
	return waiting.Failure(m.run.Halt.Service, plan.Clip("its release has stopped: "+m.run.Halt.Message))
}

// decisive selects a failure, or else a wait, or else combines the passes. starting is the index of a
// project whose services are not up, or -1. Its result explains those of the others.
func decisive(results []MoveResult, starting int) MoveResult {
	for _, verdict := range []release.Verdict{release.VerdictFailed, release.VerdictAborted, ""} {
		if starting >= 0 && results[starting].Verdict == verdict {
			return results[starting]
		}

		matching := slices.DeleteFunc(slices.Clone(results), func(r MoveResult) bool { return r.Verdict != verdict })
		if len(matching) > 0 {
			unsettled := slices.IndexFunc(matching, func(r MoveResult) bool { return r.Left == 0 })
			return matching[max(0, unsettled)]
		}
	}

	passed := MoveResult{Result: judge.Result{Verdict: release.VerdictPassed}}
	for _, r := range results {
		for _, remark := range r.Remarks {
			passed.Remarks = append(passed.Remarks, "project "+r.Namespace+": "+remark)
		}
	}
	return passed
}
