package releases

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

const (
	// trialUser is the author of the undo of a trial.
	trialUser = "skein"
	// refusedUndoTime is how long that undo may be impossible, as during a failover, before it is stuck.
	refusedUndoTime = time.Minute
	// undoRetryInterval is the delay after an undo that has begun and failed.
	undoRetryInterval = 15 * time.Second
)

// trialData returns the snapshots to which a trial returns.
func trialData(h *history.Copy) []storage.ReleaseClaim {
	return h.Numbered(h.Trial.Previous).Data.In(storage.ClaimSaved)
}

func (r *trialRunner) hasWayBack(h *history.Copy) bool {
	return !object.DataKeptUntil(r.term.Store, h.Namespace, &release.Data{Claims: trialData(h)}).IsZero()
}

// undoTrial has the trial undone with its data, and tries again for as long as the project is closed.
// The undo's run ends the phase.
func (r *trialRunner) undoTrial(ctx context.Context, h *history.Copy) (time.Duration, error) {
	t := h.Trial
	if h.Undo != nil {
		return activeInterval, r.showStuck(ctx, t, r.undoProblem(h))
	}

	if _, err := r.writer.StopPods(ctx, "because the trial of "+h.Label(t.Number)+" has ended", r.projectPods); err != nil {
		return 0, err
	}
	if r.isRunning(runnerName(h.Namespace, t.ID)) {
		return maxPause, nil // it may still be writing a file
	}

	live, err := r.live.ProjectObjects(h.Namespace, observe.WorkloadKinds)
	if err != nil {
		return 0, err
	}
	last := h.LastUndo
	hasFailed := last != nil && last.ID == t.Recovery
	switch {
	case t.IsStuck() && len(live) == 0 && len(r.projectPods()) == 0: // the project was taken down
		return 0, r.change(ctx, func(h *history.Copy) error {
			trial.End(h.History, r.term.Now())
			return nil
		})
	case t.Generation != r.live.Generation(): // the project may have opened since, and taken writes
		return undoRetryInterval, r.markStuck(ctx, t, "the cluster was recovered meanwhile; check which code and data are in use")
	case !r.hasWayBack(h):
		return undoRetryInterval, r.markStuck(ctx, t, "the snapshot was lost")
	case hasFailed && r.live.Now().Sub(last.Ended) < undoRetryInterval:
		return activeInterval, r.showStuck(ctx, t, last.Problem)
	}

	discard, err := r.planRevert(ctx, h)
	if err != nil {
		return activeInterval, r.showStuck(ctx, t, store.Cause(err))
	}
	return 0, r.change(ctx, func(h *history.Copy) error {
		r.requestTrialUndo(h, discard)
		return nil
	})
}

// planRevert checks that the volumes can return. The failed version's writes are kept if there is room
// for them. No client has seen them, so they may be discarded otherwise.
func (r *trialRunner) planRevert(ctx context.Context, h *history.Copy) (discard bool, err error) {
	request := storage.UndoRevertRequest{Namespace: h.Namespace, Claims: trialData(h), Preview: true}
	_, err = r.cfg.Volumes.RevertForUndo(ctx, request)
	if _, refused := errors.AsType[*store.Error](err); !refused {
		return false, err
	}

	request.Discard = true
	_, err = r.cfg.Volumes.RevertForUndo(ctx, request)
	return true, err
}

func (r *trialRunner) requestTrialUndo(h *history.Copy, discard bool) {
	if h.Undo != nil {
		return // a user was faster
	}

	t := h.Trial
	t.Recovery = r.term.UID()
	t.Waiting = ""
	h.Undo = &release.Undo{
		ID: t.Recovery, User: trialUser, Since: r.live.Now(), From: t.Number, To: t.Previous, Claims: trialData(h), Discard: discard,
		Generation: t.Generation, Phase: release.UndoStopping,
	}
}

// undoProblem returns why the undo in progress does not advance, or "".
func (r *trialRunner) undoProblem(h *history.Copy) string {
	for _, claim := range h.Undo.Claims {
		mirror := object.MirrorOf(r.term.Store, claim.Volume)
		if mirror != nil && mirror.Revert != nil && mirror.Revert.Problem != "" {
			return mirror.Revert.Problem
		}
	}
	if !h.Undo.Stuck() && time.Since(r.phase.start) >= stopTimeout {
		return fmt.Sprintf("the undo has not ended after %s: %s", stopTimeout, h.Undo.Step())
	}
	return h.Undo.Problem
}

// showStuck records a problem of the way back, at first as a wait. problem may be empty.
func (r *trialRunner) showStuck(ctx context.Context, t *release.Trial, problem string) error {
	switch {
	case problem == "":
		return r.showWait(ctx, t, "")
	case time.Since(r.phase.start) < refusedUndoTime:
		return r.showWait(ctx, t, "waiting to revert the data: "+problem)
	}
	return r.markStuck(ctx, t, problem)
}

func (r *trialRunner) markStuck(ctx context.Context, t *release.Trial, problem string) error {
	if t.Stuck == plan.Clip(problem) {
		return nil
	}
	return r.edit(ctx, func(t *release.Trial) { t.Stuck = plan.Clip(problem) })
}
