package releases

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// revertStartTimeout is how long an undo repeats a revert that is refused, as after an election.
	revertStartTimeout = 20 * time.Second
	// restoreRetryInterval is the delay before an undo tries again to write its objects.
	restoreRetryInterval = 5 * time.Second

	// maxProblem limits the text of an error in a History, in bytes.
	maxProblem = 1000

	stoppingPods = "stopping the Pods"
)

// advanceUndo takes the next step of an undo.
func (c *Controller) advanceUndo(ctx context.Context, h *history) (time.Duration, error) {
	if h.Run != nil && h.Run.ID == h.Undo.ID {
		return 0, nil // its runner continues
	}
	if h.Undo.Generation != c.generation() {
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
func (c *Controller) wait(ctx context.Context, h *history, reason string) (time.Duration, error) {
	if h.Undo.Waiting == reason {
		return time.Second, nil
	}
	h.Undo.Waiting = reason
	return 0, c.commit(ctx, h)
}

func enter(u *release.Undo, phase release.UndoPhase) {
	u.Phase = phase
	u.Waiting = ""
	u.Problem = ""
}

// heldPods returns the unfinished Pods that an undo with data stops.
func (c *Controller) heldPods(h *release.History) []*cache.Pod {
	owners := map[string]bool{}
	for _, row := range c.term.Store.List(object.KindRevision, h.Namespace, object.OwnerIndex(string(h.DeploymentUID))) {
		owners[row.UID] = true
	}

	return c.unfinishedPods(h.Namespace, func(pod *cache.Pod) bool {
		if h.IsProject() {
			return h.KeepsStopped(pod.Labels)
		}
		return owners[pod.Owner]
	})
}

func (c *Controller) unfinishedPods(namespace string, match func(*cache.Pod) bool) []*cache.Pod {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	return slices.DeleteFunc(c.term.Cache.ByNamespace[namespace].Sorted(), func(pod *cache.Pod) bool { return !match(pod) || pod.Finished() })
}

// stopHeldPods calls stopPods for an undo with data.
func (c *Controller) stopHeldPods(ctx context.Context, h *history) (running string, err error) {
	purpose := "to return to " + h.Label(h.Undo.To) + " with its data"
	return c.stopPods(ctx, purpose, func() []*cache.Pod { return c.heldPods(h.History) })
}

// stopPods stops some Pods, and returns the name of one that may still be running, or "". Once
// this has had the turn, no planner creates a Pod from a state without their hold.
func (c *Controller) stopPods(ctx context.Context, purpose string, pods func() []*cache.Pod) (running string, err error) {
	endTurn, err := c.term.TakeTurn(ctx)
	if err != nil {
		return "", err
	}
	defer endTurn()

	var ops []*logv1.Op
	var events []controller.Event
	for _, pod := range pods() {
		c.term.Cache.Lock()
		mayRun := c.term.Cache.MayRun(pod)
		c.term.Cache.Unlock()
		if running == "" && (mayRun || controller.Full(ops)) {
			running = pod.Key.Name
		}
		if pod.Deleting || controller.Full(ops) {
			continue
		}

		stop := controller.StopPodExtended
		if release.InProject(pod.Key.Namespace, pod.Labels) {
			stop = controller.StopPod // a service needs no mark, and its trial reports a kill
		}
		op, err := stop(c.term.Store, pod, c.term.Now())
		if err != nil {
			return "", err
		}
		if op != nil {
			ops = append(ops, op)
			events = append(events, controller.NewEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing",
				"stopping the Pod "+purpose))
		}
	}

	if _, err := c.term.Commit(ctx, ops); err != nil {
		return "", err
	}
	c.term.Events.Add(events...)
	return running, nil
}

// startRevert stops the Pods and requests the revert. Pods without volumes stop in parallel with
// the revert, because nothing starts before they are gone.
func (c *Controller) startRevert(ctx context.Context, h *history) (time.Duration, error) {
	u := h.Undo
	if _, err := c.stopHeldPods(ctx, h); err != nil {
		return 0, err
	}

	elapsed := c.elapsed(h, "revert "+u.ID)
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
	return 0, c.commit(ctx, h)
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
func (c *Controller) awaitRevert(ctx context.Context, h *history) (time.Duration, error) {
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

	c.commitToTarget(h, setAside)
	return 0, c.commit(ctx, h)
}

// enterReverting starts the phase in which the revert runs, which first waits for the Pods to stop.
func enterReverting(u *release.Undo) {
	enter(u, release.UndoReverting)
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

// commitToTarget records that an undo has passed the point at which it could leave everything as it
// was. setAside is the data of the release that it replaces, or nil.
func (c *Controller) commitToTarget(h *history, setAside *release.Data) {
	u := h.Undo
	enter(u, release.UndoRestoring)
	u.Replaced = nil
	if !h.IsProject() {
		h.Releases = append(h.Releases, release.Release{Number: u.From, At: c.now(), Outcome: release.Replaced, Revision: u.Revision, Data: setAside})
		return
	}

	next := release.Release{
		ID: u.ID, Origin: release.ByUndo, At: c.now(), Outcome: release.InProgress, User: u.User, ReturnsTo: u.To, WithData: u.WithData(),
	}
	if target := h.Numbered(u.To); target != nil {
		next.Commit = target.Commit
	}
	if setAside != nil {
		h.Head().Data = setAside
	}
	h.Add(next)
}

// restore returns the objects to the target, and retries that for as long as it fails.
func (c *Controller) restore(ctx context.Context, h *history) (time.Duration, error) {
	u := h.Undo
	if u.Stuck() {
		if left := restoreRetryInterval - c.elapsed(h, "retry "+u.ID); left > 0 {
			return left, nil
		}
		delete(c.timers, h.key())
	}

	var delay time.Duration
	var err error
	if u.WithData() && u.Phase == release.UndoRestoring {
		delay, err = c.restoreStopped(ctx, h)
	} else {
		err = c.runUndo(ctx, h)
	}
	if err == nil || isTransient(ctx, err) {
		return delay, err
	}

	// The Pods stay held, because the newer code must not start on the earlier data.
	problem := clip(store.Cause(err))
	if problem == u.Problem {
		return restoreRetryInterval, nil
	}
	u.Problem = problem
	return 0, c.commit(ctx, h)
}

// restoreStopped writes all objects of an undo with data, once the held Pods are gone.
func (c *Controller) restoreStopped(ctx context.Context, h *history) (time.Duration, error) {
	running, err := c.stopHeldPods(ctx, h)
	if err != nil {
		return 0, err
	}
	if running != "" {
		return c.wait(ctx, h, "waiting for pod "+running+" to stop")
	}

	done, err := c.restoreObjects(ctx, h)
	if err != nil {
		return 0, err
	}
	if !done {
		return c.wait(ctx, h, "waiting for the Pods of removed services to stop")
	}

	if h.IsProject() {
		enter(h.Undo, release.UndoStarting)
		return 0, c.commit(ctx, h)
	}

	c.endUndo(h, "")
	if err := c.commit(ctx, h); err != nil {
		return 0, err
	}
	c.announceUndo(h)
	return 0, nil
}

// endUndo removes the intent, which releases all Pods. problem is empty after success.
func (c *Controller) endUndo(h *history, problem string) {
	u := h.Undo
	u.Problem = problem
	u.Ended = c.now()
	h.LastUndo = u
	h.Undo = nil

	if head := h.Head(); problem != "" && head != nil && head.ID == u.ID {
		head.Outcome = release.Failed
		head.Ended = u.Ended
	}
}

// endStuckUndo ends the undo in progress, which the caller has found to be stuck. It returns that
// undo as it was, or nil if there is none.
func (c *Controller) endStuckUndo(h *history) *release.Undo {
	if h.Undo == nil {
		return nil
	}
	stuck := *h.Undo
	c.endUndo(h, stuck.Step())
	return &stuck
}

// resumeUndo reverses endStuckUndo.
func resumeUndo(h *history, stuck *release.Undo) {
	h.Undo = stuck
	if head := h.Head(); head != nil && head.ID == stuck.ID {
		head.Outcome = release.InProgress
		head.Ended = time.Time{}
		head.Fingerprint = "" // the undo may write more objects
	}
}

// failUndo ends an undo. If that has replaced a stuck one, the stuck one holds the Pods again,
// because the data is still that of its target.
func (c *Controller) failUndo(ctx context.Context, h *history, problem string) error {
	stuck := h.Undo.Replaced
	h.Undo.Replaced = nil
	problem = kind.ClipTo(problem, maxProblem)
	if stuck != nil {
		problem += "; the earlier undo to " + h.Label(stuck.To) + " continues"
	}

	c.endUndo(h, problem)
	if stuck != nil {
		resumeUndo(h, stuck)
	}
	if err := c.commit(ctx, h); err != nil {
		return err
	}
	c.announceUndo(h)
	return nil
}

// announceUndo records the Event for an undo that has just ended.
func (c *Controller) announceUndo(h *history) {
	u := h.LastUndo
	if u.Problem != "" {
		c.event(h, corev1.EventTypeWarning, "UndoFailed", "did not return to "+h.Label(u.To)+": "+u.Problem)
		return
	}

	text := u.User + " returned to " + h.Label(u.To)
	if u.SetAside != "" {
		text += " with its data; the newer data is in snapshot " + u.SetAside
	} else if u.Discard {
		text += " with its data, and discarded the newer data"
	}
	c.event(h, corev1.EventTypeNormal, "Undone", text)
}
