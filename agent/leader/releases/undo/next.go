// Package undo decides how the return to an earlier release proceeds, until a run takes it over. It
// reads no clock and has no side effects.
package undo

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

const (
	// revertStartTimeout is how long an undo repeats a revert that is refused, as after an election.
	revertStartTimeout = 20 * time.Second
	// retryInterval is the delay before an undo tries again to write its objects.
	retryInterval = 5 * time.Second
	pollInterval  = 250 * time.Millisecond
)

// A Task is an effect of an undo. Each can be repeated.
type Task string

// The tasks.
const (
	StopPods          Task = "stop pods"
	Revert            Task = "revert"             // request the revert of all volumes
	SaveDirectories   Task = "save directories"   // request their revert, which first saves their present state
	RevertDirectories Task = "revert directories" // let that revert change the files
	WriteObjects      Task = "write objects"
	AddRun            Task = "add run" // give the History the run that continues the undo
)

// A Result is the outcome of a Task.
type Result struct {
	Refusal    error  // if not nil, simply repeating the task will not help
	Running    string // StopPods: a Pod that may still be running
	Incomplete bool   // WriteObjects: the Pods of removed services must stop first
}

// Observed is the state of an undo's volumes and tasks at one moment.
type Observed struct {
	Now          time.Time
	Generation   uint64                          // see release.Undo
	Elapsed      time.Duration                   // for how long this leader has seen the undo
	SinceRefusal time.Duration                   // of a task
	Mirrors      map[string]*storage.MirrorState // by volume; nil if it was deleted
	Directories  *directory.State                // set if the undo has directories
	Results      map[Task]Result                 // since the last decision without a task
}

// Actions are the effects of a decision. If there is a Task, the state has not changed.
type Actions struct {
	Task  Task
	Delay time.Duration
}

type planner struct {
	h       *release.History
	u       *release.Undo
	seen    Observed
	actions Actions
}

// Next returns the next state of a History with an undo, and its actions.
func Next(h *release.History, seen Observed) (*release.History, Actions) {
	next := plan.Clone(h)
	p := &planner{h: next, u: next.Undo, seen: seen}

	switch {
	case HasRun(h):
		p.u.Problem = ""
	case p.u.Generation != seen.Generation:
		// The undo may have been completed since, and repeating it would discard later writes.
		p.fail("the cluster was recovered meanwhile; check which code and data are in use")
	case p.u.Phase == release.UndoStopping:
		p.startRevert()
	case p.u.Phase == release.UndoReverting:
		p.awaitRevert()
	case p.u.Stuck() && seen.SinceRefusal < retryInterval:
		p.actions.Delay = retryInterval - seen.SinceRefusal
	case p.u.WithData() && p.u.Phase == release.UndoRestoring:
		p.restore()
	default:
		p.insistOn(AddRun)
	}
	return p.h, p.actions
}

// HasRun reports whether a run has taken over the undo of a History. See FollowRun.
func HasRun(h *release.History) bool { return h.Run != nil && h.Run.ID == h.Undo.ID }

// need returns the result of a task, or requests the task.
func (p *planner) need(task Task) (_ Result, done bool) {
	result, done := p.seen.Results[task]
	if !done {
		p.actions.Task = task
	}
	return result, done
}

// insistOn is like need, but leaves the undo stuck while the task is refused. The Pods stay stopped,
// because the newer code must not start on the earlier data.
func (p *planner) insistOn(task Task) (_ Result, done bool) {
	result, done := p.need(task)
	if result.Refusal != nil {
		p.u.Problem = plan.Clip(store.Cause(result.Refusal))
		p.actions.Delay = retryInterval
		return result, false
	}
	return result, done
}

func (p *planner) wait(reason string) {
	p.u.Waiting = reason
	p.actions.Delay = pollInterval
}

// restore writes all objects of an undo with data, once its Pods are gone.
func (p *planner) restore() {
	stop, done := p.insistOn(StopPods)
	if !done {
		return
	}
	if stop.Running != "" {
		p.wait("waiting for pod " + stop.Running + " to stop")
		return
	}

	if !p.hasRevertedDirectories() {
		return
	}

	written, done := p.insistOn(WriteObjects)
	switch {
	case !done:
	case written.Incomplete:
		p.wait("waiting for the Pods of removed services to stop")
	case p.h.IsProject():
		enter(p.u, release.UndoStarting)
	default:
		End(p.h, "", p.seen.Now)
	}
}

// fail ends the undo. If that has replaced a stuck one, the stuck one keeps the Pods stopped again,
// because the data is still that of its target.
func (p *planner) fail(problem string) {
	stuck := p.u.Replaced
	p.u.Replaced = nil
	problem = plan.Clip(problem)
	if stuck != nil {
		problem += "; the earlier undo to " + p.h.Label(stuck.To) + " continues"
	}

	End(p.h, problem, p.seen.Now)
	if stuck != nil {
		resume(p.h, stuck)
	}
}
