package releases

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/monitor"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// activeInterval and idleInterval are how often a loop plans again if no object changes.
	activeInterval = time.Second
	idleInterval   = time.Minute
	// pacing is how many times as long as a step without effect took the loop pauses after it.
	pacing = 4
	// maxPause limits that pause, because a step on a busy host mostly waits for the processor.
	maxPause = 50 * time.Millisecond
)

// A loop carries out the undo, the run and the trial of one History, one step at a time. Each History has
// its own, so that a slow webhook or node delays no other project.
type loop struct {
	*Controller
	key      state.Key
	observer *observe.Observer

	// Each runner has the memory of one ID.
	undo  *undoRunner
	run   *runner
	trial *trialRunner
}

// hasWork reports whether a History needs its loop.
func (c *Controller) hasWork(h *history.Copy) bool {
	hasOwner := h.IsProject() || c.live.HasDeployment(h.History)
	active := h.Undo != nil || h.Trial.Active() || c.histories.Follows(h.Run)
	return active && hasOwner && c.live.HasNamespace(h.Namespace)
}

// ensureLoop starts the loop of a History, unless it is running.
func (c *Controller) ensureLoop(ctx context.Context, key state.Key) {
	if _, running := c.loops.LoadOrStore(key, true); running {
		return
	}

	l := &loop{Controller: c, key: key, observer: c.live.NewObserver(key.Namespace)}
	c.runners.Go(func() {
		l.work(ctx)
		c.loops.Delete(key)
		c.queue.Add(key) // new work may have found the loop still running
	})
}

// ensureMonitor starts the monitor of a project, unless it is running. It is separate from the loop, so
// that a slow page delays no release.
func (c *Controller) ensureMonitor(ctx context.Context, key state.Key) {
	if _, running := c.monitors.LoadOrStore(key, true); running {
		return
	}

	m := &monitor.Monitor{
		Term: c.term, Histories: c.histories, Observer: c.live.NewObserver(key.Namespace), Inspector: c.cfg.Inspector(), Namespace: key.Namespace,
	}
	c.runners.Go(func() {
		m.Run(ctx)
		c.monitors.Delete(key)
		c.queue.Add(key)
	})
}

// Wait returns once all loops have stopped. The controller must have stopped.
func (c *Controller) Wait() {
	c.runners.Wait()
	c.snapshots.Wait()
}

func (l *loop) work(ctx context.Context) {
	var selectors []state.Selector
	for _, kind := range append([]string{release.KindHistory, object.KindPod}, observe.WorkloadKinds...) {
		selectors = append(selectors, state.Selector{Kind: kind, Namespace: l.key.Namespace})
	}
	project := l.term.Store.Changed(selectors...)
	defer project.Close()
	withVolumes := l.term.Store.Changed(append(selectors, state.Selector{Kind: object.KindVolumeState}, state.Selector{Kind: directory.Kind, Namespace: l.key.Namespace})...)
	defer withVolumes.Close()

	for ctx.Err() == nil {
		h, err := readCached(l.observer, l.key)
		if err != nil || !l.hasWork(h) {
			return // the controller's next sync reports the error
		}

		start := time.Now()
		delay := l.step(ctx, h)
		if delay == 0 {
			continue
		}

		watch := project
		if h.Undo != nil {
			watch = withVolumes
		}
		pause := min(pacing*time.Since(start), maxPause, delay)
		sleep(ctx, pause, nil)
		sleep(ctx, delay-pause, watch.C())
	}
}

// step takes the first step that is possible and returns 0, or returns the delay until one may be.
func (l *loop) step(ctx context.Context, h *history.Copy) time.Duration {
	shortest := idleInterval
	for _, step := range []func(context.Context, *history.Copy) (time.Duration, error){l.stepUndo, l.stepRun, l.stepTrial} {
		delay, err := step(ctx, h)
		switch {
		case ctx.Err() != nil:
			return 0
		case controller.IsConflict(err):
			l.term.Cache.AwaitChange(ctx)
			return 0
		case err != nil: // the trial must still reach its verdict
			l.term.Log.Warn("failed to advance a release", "namespace", l.key.Namespace, "err", err)
			sleep(ctx, activeInterval, nil)
			shortest = 0
		case delay == 0:
			return 0
		default:
			shortest = min(shortest, delay)
		}
	}
	return shortest
}

func (l *loop) stepUndo(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if !needsUndoRunner(h) {
		return idleInterval, nil
	}
	if l.undo == nil || l.undo.id != h.Undo.ID {
		l.undo = &undoRunner{Controller: l.Controller, key: l.key, id: h.Undo.ID, start: time.Now()}
	}
	return l.undo.step(ctx)
}

func (l *loop) stepRun(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if !l.histories.Follows(h.Run) {
		return idleInterval, nil
	}
	if l.run == nil || l.run.id != h.Run.ID {
		l.observer = l.live.NewObserver(h.Namespace) // it measures the time in each step
		l.run = &runner{Controller: l.Controller, key: l.key, id: h.Run.ID, observer: l.observer}
	}
	return l.run.step(ctx)
}

func (l *loop) stepTrial(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if !h.Trial.Active() {
		l.trial = nil
		return idleInterval, nil
	}
	if l.trial == nil || l.trial.id != h.Trial.ID {
		l.trial = l.newTrialRunner(h)
	}
	return l.trial.step(ctx, h)
}

// readCached returns a History, which the caller must not modify.
func readCached(o *observe.Observer, key state.Key) (*history.Copy, error) {
	obj, err := o.Get(key)
	if obj == nil {
		return &history.Copy{History: &release.History{}}, err
	}
	return &history.Copy{History: obj.(*release.History)}, nil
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
