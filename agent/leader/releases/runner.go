package releases

import (
	"context"
	"reflect"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A runner carries out one run: it observes, plans, stores the new state and acts, over and over.
// After the run has ended, it keeps observing for a while, because a revision can still be rolled back.
type runner struct {
	*Controller
	key      state.Key // of the History
	id       string
	observer *observe.Observer

	source       write.Source // nil until it is needed
	failingSince time.Time    // of the write of a file
	retained     bool         // the versions of files have been pruned since the run ended
	review       reviewMemory
}

// A turn is the result of one step of a runner.
type turn struct {
	run     *release.Run // nil if the runner is no longer needed
	actions plan.Actions // those on files and reviews remain, because they run without the lock
	changed bool
}

// step advances the run, and returns the delay until the next step.
func (r *runner) step(ctx context.Context) (time.Duration, error) {
	t, err := r.takeTurn(ctx)
	switch {
	case err != nil, t.run == nil, t.changed:
		return 0, err
	case len(t.actions.Files) > 0:
		return 0, r.writeFile(ctx, t.run, t.actions.Files[0])
	case t.actions.Examine:
		return r.examineEarlier(ctx, t.run.Review)
	case t.actions.Judge:
		return r.judgeUpdate(ctx, t.run)
	case t.run.Active():
		r.retained = false
		return activeInterval, nil
	}

	r.source = nil
	r.retainFiles(ctx)
	return idleInterval, nil
}

// takeTurn either stores the run's next state, or carries out the actions of the stored one.
func (r *runner) takeTurn(ctx context.Context) (turn, error) {
	unlock, err := r.histories.Lock(ctx, r.key.Namespace)
	if err != nil {
		return turn{}, err
	}
	defer unlock()

	h, err := readCached(r.observer, r.key)
	if err != nil || !r.owns(h) {
		return turn{}, err
	}

	seen, err := r.observer.Observe(h.Run)
	if err != nil {
		return turn{}, err
	}
	seen.Paused = h.Pending() != nil || r.conflicts.HasSuccessor(h.Namespace, r.id)
	seen.SnapshotFailure = history.SnapshotFailure(h.Numbered(h.Run.Number - 1))
	if h.Trial.Active() {
		seen.Paused = !h.Trial.RunsVersion() || h.Trial.Resuming
		plan.DeferToTrial(h.Run, seen, h.Trial.Up)
	}

	seen.Findings = r.review.findings
	next, actions := plan.Next(h.Run, seen)
	if reflect.DeepEqual(next, h.Run) {
		if err := r.act(ctx, h, next, actions, seen); err != nil {
			return turn{}, err
		}
	}
	if reflect.DeepEqual(next, h.Run) {
		return turn{run: next, actions: actions}, nil
	}

	next, err = r.checkBeginning(ctx, h, next)
	if err != nil {
		return turn{}, err
	}
	return turn{run: next, changed: true}, r.store(ctx, h, next)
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
