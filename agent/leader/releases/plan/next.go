package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// stepTimeout limits a wait that has no deadline of its own. It equals a Deployment's default.
const stepTimeout = 10 * time.Minute

type planner struct {
	*release.Run
	seen Observed
}

// Next returns the next state of a run and its actions. The caller must store the state before it
// acts. A run that has ended resumes if one of its services is rolled back or recovers.
func Next(run *release.Run, seen Observed) (*release.Run, Actions) {
	p := &planner{Run: run.Clone(), seen: seen}

	if reason := p.interference(); reason != "" {
		Abandon(p.Run, release.CauseInterrupted, reason, seen.Now)
		return p.Run, Actions{}
	}

	p.checkSnapshot()
	p.noteIrreversible()
	for _, s := range p.Select((*release.Step).HasWork) {
		p.judge(s)
	}
	p.review()
	p.spreadRollbacks()
	p.beginSteps()
	p.planFiles()

	actions := p.actions()
	switch busy := actions.CleanUp || !p.settled(); {
	case busy:
		p.Ended = time.Time{}
	case p.Active():
		p.Ended = seen.Now
	}
	return p.Run, actions
}

// Abandon ends a run at once, unless it has ended. Every service stays as it is.
func Abandon(run *release.Run, cause release.Cause, reason string, now time.Time) {
	if !run.Active() {
		return
	}

	run.HaltFor(&release.Problem{Cause: cause, Message: reason})
	run.Abandoned = true
	run.Ended = now
	for _, s := range run.In(release.StepPreparing) {
		s.State = release.StepPending
	}
	for i := range run.Files {
		if run.Files[i].InFlight() {
			run.Files[i].State = release.FileFailed
		}
	}
}

// interference returns how another command has invalidated the plan, or "".
func (p *planner) interference() string {
	if p.Abandoned {
		return p.Halt.Message
	}
	if p.seen.Interference != "" {
		return p.seen.Interference
	}

	for i := range p.Steps {
		s := &p.Steps[i]
		beingWritten := s.In(release.StepPreparing, release.StepReturning)
		if s.Program == "" || s.IsJob() || beingWritten {
			continue
		}

		switch program := p.seen.Services[s.Service].Program; {
		case program == "":
			return "another command has deleted the service " + s.Service
		case program != s.Program && s.Changes():
			return "another command has changed the service " + s.Service
		}
	}
	return ""
}

// judge advances a step according to the state of its workload.
func (p *planner) judge(s *release.Step) {
	seen := p.seen.Services[s.Service]
	late := seen.Elapsed >= p.timeoutOf(s)

	switch s.State {
	case release.StepPreparing:
		if late && !p.isPrepared(s) {
			s.State = release.StepPending
			p.HaltFor(problem(release.CauseNotReady, s, fmt.Sprint("the earlier Pods did not stop within ", stepTimeout), "skein get pods"))
		}
	case release.StepUpdating, release.StepUpdated, release.StepFailed:
		p.judgeUpdate(s, seen, late)
	case release.StepRecovering:
		if seen.Available {
			s.State = release.StepRolledBack
		} else if late || seen.Health == Failed {
			s.State = release.StepRolledBack
			p.Warn("the earlier version of " + s.Service + " is not ready either")
		}
	default:
	}
}

func (p *planner) judgeUpdate(s *release.Step, seen Status, late bool) {
	hasOwnDeadline := s.NewProgram && s.Workload.Kind == object.KindDeployment && seen.Running
	jobStarted := s.IsJob() && len(seen.Started) > 0
	timedOut := late && !hasOwnDeadline && !jobStarted
	isChecked := len(p.Updates) > 0 || p.Review != nil
	unproven := s.In(release.StepUpdating, release.StepFailed) || p.awaitsReview()
	wasStarted := seen.WasStarted || s.In(release.StepFailed) // possibly under another leader
	stoppedUnproven := seen.Stopped && wasStarted && unproven

	switch {
	case s.Service == "", s.KeptStopped, s.Final:
	case seen.Health == RolledBack:
		s.KeepsTemplate = s.NewProgram || s.Unproven
		p.rollBack(s, seen)
	case stoppedUnproven && isChecked && p.Previous != 0: // without Pods, any version is healthy
		p.rejectStopped(s)
	case seen.Health == Healthy:
		s.State = release.StepUpdated
		s.Problem = nil
	case s.IsJob() && seen.Health == Failed && seen.Program != "":
		p.fail(s, seen)
	case !s.In(release.StepUpdating):
	case jobStarted && !s.Migration:
		s.State = release.StepUpdated
	case seen.Health == Failed, timedOut:
		p.fail(s, seen)
	}
}

// rejectStopped handles a service that a user has stopped before its new version has passed. It gets its
// earlier version. If the data may no longer suit that, it counts as failed until the new one is ready.
func (p *planner) rejectStopped(s *release.Step) {
	message := "service " + s.Service + " was stopped before its new version was ready"
	switch {
	case p.mayReturn(s):
		s.State = release.StepReturning
		s.Problem = problem(release.CauseInterrupted, s, message, "")
		p.HaltFor(s.Problem)
	case !s.In(release.StepFailed):
		s.State = release.StepFailed
		s.Problem = problem(release.CauseNotReady, s, message, "")
	}
}

// timeoutOf returns how long a service may take, including the time that its health check needs.
func (p *planner) timeoutOf(s *release.Step) time.Duration {
	timeout := stepTimeout
	for _, e := range p.edgesTo(s) {
		timeout = max(timeout, stepTimeout+e.Timeout)
	}
	return timeout
}

func (p *planner) fail(s *release.Step, seen Status) {
	onlyFiles := !s.NewProgram && slices.ContainsFunc(s.Files, func(claim string) bool { return p.File(claim).State == release.FileWritten })
	if onlyFiles && s.ReturnsFiles && p.mayReturn(s) {
		p.rollBack(s, seen)
		return
	}

	cause := release.CauseNotReady
	if s.IsJob() {
		cause = release.CauseFailed
	}
	s.State = release.StepFailed
	s.Problem = problem(cause, s, "service "+s.Service+" failed: "+seen.Reason, seen.Hint)
}

func problem(cause release.Cause, s *release.Step, message, hint string) *release.Problem {
	return &release.Problem{Cause: cause, Service: s.Service, Message: message, Hint: hint}
}

func (p *planner) actions() (a Actions) {
	for _, s := range p.Select(func(s *release.Step) bool { return s.KeptStopped && p.seen.Services[s.Service].Running }) {
		a.StopPods = append(a.StopPods, s.Service)
	}

	for _, f := range p.Files {
		if f.InFlight() && p.mayWrite(&f) {
			a.Files = append(a.Files, f.Claim)
		}
	}

	shared := &p.Steps[0]
	sharedReady := shared.Written() || p.isPrepared(shared)
	for _, s := range p.In(release.StepPreparing) {
		a.Delete = append(a.Delete, p.undeleted(s)...)
		if sharedReady && p.isPrepared(s) && !p.awaitsSharer(s) {
			a.Write = append(a.Write, s.Service)
		}
	}

	for _, s := range p.In(release.StepReturning) {
		if !p.awaitsFiles(s) {
			a.Return = append(a.Return, s.Service)
		}
	}

	a.CleanUp = p.mayCleanUp()
	if p.awaitsReview() {
		a.Examine = p.Review.NeedsBaseline()
		a.Judge = !a.Examine && p.rolledOut()
	}
	return a
}

func (p *planner) undeleted(s *release.Step) []release.Change {
	return slices.DeleteFunc(slices.Clone(s.Stops), func(c release.Change) bool { return !p.seen.Undeleted[c.UID] })
}

// isPrepared reports whether the objects of a step may be written. Two versions of a Job never run at
// once, and no service starts while the Pod of a deleted one may write to a volume.
func (p *planner) isPrepared(s *release.Step) bool {
	obstructs := func(l Leftover) bool {
		ownJob := s.IsJob() && l.Service == s.Service
		return l.Writes || ownJob
	}
	return len(p.undeleted(s)) == 0 && !slices.ContainsFunc(p.seen.Leftovers, obstructs) && !p.awaitsFiles(s)
}

// mayCleanUp reports whether the obsolete objects are no longer needed, or take up needed room. An
// undo has removed their services first.
func (p *planner) mayCleanUp() bool {
	if len(p.Cleanup) == 0 || p.Halt != nil || p.seen.Paused {
		return false
	}

	lacksRoom := slices.ContainsFunc(p.In(release.StepUpdating), func(s *release.Step) bool { return p.seen.Services[s.Service].Unschedulable })
	if lacksRoom || p.IsUndo() {
		return p.Written()
	}

	failed := slices.ContainsFunc(p.In(release.StepFailed), func(s *release.Step) bool { return s.Changes() && !s.Excused })
	return p.settled() && !failed
}

// settled reports whether every step has reached a state in which it stays.
func (p *planner) settled() bool { return p.rolledOut() && !p.awaitsReview() }

// rolledOut reports whether no step has anything left to do.
func (p *planner) rolledOut() bool {
	if p.Halt == nil && !p.Written() {
		return false
	}
	if slices.ContainsFunc(p.Files, func(f release.File) bool { return f.InFlight() }) {
		return false
	}

	awaited := slices.ContainsFunc(p.In(release.StepUpdating), func(s *release.Step) bool { return !s.Excused })
	return !awaited && len(p.In(release.StepPreparing, release.StepReturning, release.StepRecovering)) == 0
}
