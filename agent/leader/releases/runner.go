package releases

import (
	"context"
	"reflect"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// activeInterval and endedInterval are how often a runner plans again if no object changes.
	activeInterval = time.Second
	endedInterval  = time.Minute
	// pacing is how many times as long as a step without effect took the runner pauses after it.
	pacing = 4
	// maxPause limits that pause, because a step on a busy host mostly waits for the processor.
	maxPause = 50 * time.Millisecond
)

// A runner carries out one run: it observes, plans, stores the new state and acts, over and over.
// After the run has ended, it keeps observing for a while, because a revision can still be rolled back.
// Each has its own goroutine, so that a slow webhook or node delays no other project.
type runner struct {
	*Controller
	key      state.Key // of the History
	id       string
	observer *observe.Observer

	source       write.Source // nil until it is needed
	failingSince time.Time    // of the write of a file
	retained     bool         // the versions of files have been pruned since the run ended
}

// ensureRunner starts the runner of a History's run, unless it exists.
func (c *Controller) ensureRunner(ctx context.Context, h *history.Copy) {
	if !c.histories.Follows(h.Run) {
		return
	}
	r := &runner{Controller: c, key: h.Key(), id: h.Run.ID, observer: c.live.NewObserver(h.Namespace)}
	c.goOnce(runnerName(h.Namespace, r.id), func() { r.run(ctx) })
}

func runnerName(namespace, id string) string { return namespace + "/" + id }

// goOnce calls run in a new goroutine, unless one with that name is running.
func (c *Controller) goOnce(name string, run func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running[name] {
		return
	}

	c.running[name] = true
	c.runners.Go(func() {
		run()

		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.running, name)
	})
}

func (c *Controller) isRunning(name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.running[name]
}

// Wait returns once all runners have stopped. The controller must have stopped.
func (c *Controller) Wait() { c.runners.Wait() }

// A turn is the result of one step of a runner.
type turn struct {
	run     *release.Run // nil if the runner is no longer needed
	files   []string     // see plan.Actions
	changed bool
}

func (r *runner) run(ctx context.Context) {
	var selectors []state.Selector
	for _, kind := range append([]string{release.KindHistory, object.KindPod}, observe.WorkloadKinds...) {
		selectors = append(selectors, state.Selector{Kind: kind, Namespace: r.key.Namespace})
	}
	watch := r.term.Store.Changed(selectors...)
	defer watch.Close()

	for ctx.Err() == nil {
		start := time.Now()
		t, err := r.step(ctx)
		took := time.Since(start)
		if err == nil && len(t.files) > 0 {
			t.changed = true
			err = r.writeFile(ctx, t.run, t.files[0])
		}

		switch {
		case controller.IsConflict(err):
			r.term.Cache.AwaitChange(ctx)
		case err != nil:
			r.logFailure(ctx, err)
			sleep(ctx, activeInterval, nil)
		case t.run == nil:
			return
		case t.changed:
		case t.run.Active():
			r.retained = false
			sleep(ctx, min(pacing*took, maxPause), nil)
			sleep(ctx, activeInterval, watch.C())
		default:
			r.source = nil
			r.retainFiles(ctx)
			sleep(ctx, min(pacing*took, maxPause), nil)
			sleep(ctx, endedInterval, watch.C())
		}
	}
}

func (r *runner) logFailure(ctx context.Context, err error) {
	if ctx.Err() == nil {
		r.term.Log.Warn("failed to advance a release", "namespace", r.key.Namespace, "err", err)
	}
}

// sleep waits for a duration, or until wake receives. wake may be nil.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-wake:
	}
}

// step either stores the run's next state, or carries out the actions of the stored one.
func (r *runner) step(ctx context.Context) (turn, error) {
	unlock, err := r.histories.Lock(ctx, r.key.Namespace)
	if err != nil {
		return turn{}, err
	}
	defer unlock()

	h, err := r.readCached()
	if err != nil || !r.owns(h) {
		return turn{}, err
	}

	seen, err := r.observer.Observe(h.Run)
	if err != nil {
		return turn{}, err
	}
	seen.Paused = h.Pending() != nil || r.conflicts.HasSuccessor(h.Namespace, r.id)
	if h.Trial.Active() {
		seen.Paused = !h.Trial.In(release.TrialStarting, release.TrialRecovering)
		plan.DeferToTrial(h.Run, seen, h.Trial.Up)
	}

	next, actions := plan.Next(h.Run, seen)
	if reflect.DeepEqual(next, h.Run) {
		if err := r.act(ctx, h, next, actions, seen); err != nil {
			return turn{}, err
		}
	}
	if reflect.DeepEqual(next, h.Run) {
		return turn{run: next, files: actions.Files}, nil
	}

	next, err = r.checkBeginning(ctx, h, next)
	if err != nil {
		return turn{}, err
	}
	return turn{run: next, changed: true}, r.store(ctx, h, next)
}

// readCached returns the History, which the caller must not modify.
func (r *runner) readCached() (*history.Copy, error) {
	obj, err := r.observer.Get(r.key)
	if obj == nil {
		return &history.Copy{History: &release.History{}}, err
	}
	return &history.Copy{History: obj.(*release.History)}, nil
}

func (r *runner) owns(h *history.Copy) bool {
	return h.Run != nil && h.Run.ID == r.id && r.histories.Follows(h.Run) && r.live.HasNamespace(h.Namespace)
}

// store commits the state that follows the run in a History.
func (r *runner) store(ctx context.Context, planned *history.Copy, next *release.Run) error {
	h, err := r.histories.Read(r.key)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(h.Run, planned.Run) {
		return &state.ConflictError{Key: r.key}
	}

	h.Run = next
	return r.histories.CommitRun(ctx, h)
}
