package releases

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/undo"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

const (
	// revertStartTimeout is how long an undo repeats a revert that is refused, as after an election.
	revertStartTimeout = 20 * time.Second
	// restoreRetryInterval is the delay before an undo tries again to write its objects.
	restoreRetryInterval = 5 * time.Second

	stoppingPods = "stopping the Pods"
)

// advanceUndo takes the next step of an undo.
func (c *Controller) advanceUndo(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if h.Run != nil && h.Run.ID == h.Undo.ID {
		return 0, nil // its runner continues
	}
	if h.Undo.Generation != c.live.Generation() {
		// The undo may have been completed since, and repeating it would discard later writes.
		return 0, c.failUndo(ctx, h, "the cluster was recovered meanwhile; check which code and data are in use")
	}

	switch h.Undo.Phase {
	case release.UndoStopping:
		return c.startRevert(ctx, h)
	case release.UndoReverting:
		return c.awaitRevert(ctx, h)
	default:
		return c.restore(ctx, h)
	}
}

func revertRequest(u *release.Undo) string { return "undo-" + u.ID }

// wait records the reason for a wait, if it is new.
func (c *Controller) wait(ctx context.Context, h *history.Copy, reason string) (time.Duration, error) {
	if h.Undo.Waiting == reason {
		return time.Second, nil
	}
	h.Undo.Waiting = reason
	return 0, c.histories.Commit(ctx, h)
}

// stopHeldPods calls StopPods for an undo with data.
func (c *Controller) stopHeldPods(ctx context.Context, h *history.Copy) (running string, err error) {
	purpose := "to return to " + h.Label(h.Undo.To) + " with its data"
	return c.writer.StopPods(ctx, purpose, func() []*cache.Pod { return c.live.KeptStopped(h.History) })
}

// startRevert stops the Pods and requests the revert. Pods without volumes stop in parallel with
// the revert, because nothing starts before they are gone.
func (c *Controller) startRevert(ctx context.Context, h *history.Copy) (time.Duration, error) {
	u := h.Undo
	if _, err := c.stopHeldPods(ctx, h); err != nil {
		return 0, err
	}

	elapsed := c.timers.Elapsed(h.Key(), "revert "+u.ID)
	var err error
	if !c.hasRequestedRevert(u) {
		request := storage.UndoRevertRequest{Namespace: h.Namespace, Claims: u.Claims, Request: revertRequest(u), Discard: u.Discard}
		request.EndsTrial = h.Trial.Active() && h.Trial.Recovery == u.ID
		_, err = c.cfg.Volumes.RevertForUndo(ctx, request)
	}
	if _, refused := errors.AsType[*store.Error](err); refused {
		if elapsed >= revertStartTimeout {
			return 0, c.failUndo(ctx, h, err.Error())
		}
		return c.wait(ctx, h, "waiting to revert the data: "+store.Cause(err))
	}
	if err != nil {
		return 0, err
	}

	enterReverting(u)
	return 0, c.histories.Commit(ctx, h)
}

// hasRequestedRevert reports whether the revert of an undo was started, as by a former leader.
func (c *Controller) hasRequestedRevert(u *release.Undo) bool {
	return slices.ContainsFunc(u.Claims, func(claim storage.ReleaseClaim) bool {
		mirror := object.MirrorOf(c.term.Store, claim.Volume)
		return mirror != nil && (mirror.Revert != nil && mirror.Revert.Request == revertRequest(u) ||
			mirror.LastRevert != nil && mirror.LastRevert.Request == revertRequest(u))
	})
}

// awaitRevert follows the revert. If that fails, the volumes keep their data, and the current
// release starts again, unless the undo has replaced a stuck one.
func (c *Controller) awaitRevert(ctx context.Context, h *history.Copy) (time.Duration, error) {
	u := h.Undo
	if _, err := c.stopHeldPods(ctx, h); err != nil {
		return 0, err
	}

	setAside := &release.Data{SetAside: true}
	for _, claim := range u.Claims {
		mirror := object.MirrorOf(c.term.Store, claim.Volume)
		switch {
		case mirror != nil && mirror.Revert != nil && mirror.Revert.Request == revertRequest(u):
			return c.wait(ctx, h, revertWait(u, mirror.Revert))
		case mirror == nil || mirror.LastRevert == nil || mirror.LastRevert.Request != revertRequest(u):
			return 0, c.failUndo(ctx, h, "persistentvolumeclaim/"+claim.Claim+" was deleted or replaced meanwhile; check which data the volumes have")
		case mirror.LastRevert.Problem != "":
			return 0, c.failUndo(ctx, h, "the revert failed: "+mirror.LastRevert.Problem)
		}

		entry := storage.ReleaseClaim{Claim: claim.Claim, State: storage.ClaimFailed, Problem: "the snapshot was lost"}
		if u.Discard {
			entry.Problem = "an undo has discarded that data"
		}
		if snapshot := mirror.SnapshotNamed(mirror.LastRevert.SetAside); snapshot != nil {
			entry = storage.ReleaseClaim{Claim: claim.Claim, State: storage.ClaimSaved, Volume: claim.Volume, Snapshot: snapshot.ID}
			u.SetAside = snapshot.Name
			u.SetAsideUntil = snapshot.Expires
		}
		setAside.Claims = append(setAside.Claims, entry)
	}

	for _, claim := range u.Kept { // they must not prevent the undo of this undo
		setAside.Claims = append(setAside.Claims, storage.ReleaseClaim{Claim: claim, State: storage.ClaimKept})
	}

	undo.CommitToTarget(h.History, setAside, c.live.Now())
	return 0, c.histories.Commit(ctx, h)
}

// enterReverting starts the phase in which the revert runs, which first waits for the Pods to stop.
func enterReverting(u *release.Undo) {
	undo.Enter(u, release.UndoReverting)
	u.Waiting = stoppingPods
}

// revertWait returns the reason for a wait, or "" while data is reverted. Once it has been "", a
// volume whose Pods stop later does not take the progress back.
func revertWait(u *release.Undo, r *storage.Revert) string {
	switch {
	case r.Problem != "":
		return "the revert makes no progress: " + r.Problem
	case r.Phase == storage.RevertStopping && u.Waiting != "":
		return stoppingPods
	}
	return ""
}

// restore returns the objects to the target, and retries that for as long as it fails.
func (c *Controller) restore(ctx context.Context, h *history.Copy) (time.Duration, error) {
	u := h.Undo
	if u.Stuck() {
		if left := restoreRetryInterval - c.timers.Elapsed(h.Key(), "retry "+u.ID); left > 0 {
			return left, nil
		}
		delete(c.timers, h.Key())
	}

	var delay time.Duration
	var err error
	if u.WithData() && u.Phase == release.UndoRestoring {
		delay, err = c.restoreStopped(ctx, h)
	} else {
		err = c.runUndo(ctx, h)
	}
	if err == nil || write.IsTransient(ctx, err) {
		return delay, err
	}

	// The Pods stay held, because the newer code must not start on the earlier data.
	problem := plan.Clip(store.Cause(err))
	if problem == u.Problem {
		return restoreRetryInterval, nil
	}
	u.Problem = problem
	return 0, c.histories.Commit(ctx, h)
}

// restoreStopped writes all objects of an undo with data, once the held Pods are gone.
func (c *Controller) restoreStopped(ctx context.Context, h *history.Copy) (time.Duration, error) {
	running, err := c.stopHeldPods(ctx, h)
	if err != nil {
		return 0, err
	}
	if running != "" {
		return c.wait(ctx, h, "waiting for pod "+running+" to stop")
	}

	done, err := c.writer.RestoreObjects(ctx, h)
	if err != nil {
		return 0, err
	}
	if !done {
		return c.wait(ctx, h, "waiting for the Pods of removed services to stop")
	}

	if h.IsProject() {
		undo.Enter(h.Undo, release.UndoStarting)
		return 0, c.histories.Commit(ctx, h)
	}

	undo.End(h.History, "", c.live.Now())
	if err := c.histories.Commit(ctx, h); err != nil {
		return 0, err
	}
	c.histories.AnnounceUndo(h)
	return 0, nil
}

// resumeUndo reverses EndStuck.
func resumeUndo(h *history.Copy, stuck *release.Undo) {
	h.Undo = stuck
	if head := h.Head(); head != nil && head.ID == stuck.ID {
		head.Outcome = release.InProgress
		head.Ended = time.Time{}
		head.Fingerprint = "" // the undo may write more objects
	}
}

// failUndo ends an undo. If that has replaced a stuck one, the stuck one holds the Pods again,
// because the data is still that of its target.
func (c *Controller) failUndo(ctx context.Context, h *history.Copy, problem string) error {
	stuck := h.Undo.Replaced
	h.Undo.Replaced = nil
	problem = plan.Clip(problem)
	if stuck != nil {
		problem += "; the earlier undo to " + h.Label(stuck.To) + " continues"
	}

	undo.End(h.History, problem, c.live.Now())
	if stuck != nil {
		resumeUndo(h, stuck)
	}
	if err := c.histories.Commit(ctx, h); err != nil {
		return err
	}
	c.histories.AnnounceUndo(h)
	return nil
}
