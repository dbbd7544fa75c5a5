package releases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// revertStartTimeout is how long an undo repeats a revert that is refused, as after an election.
	revertStartTimeout = 20 * time.Second
	// restoreRetryInterval is the delay before an undo tries again to write its objects.
	restoreRetryInterval = 5 * time.Second
	// dependencyTimeout is how long the services wait for the next of their dependencies.
	dependencyTimeout = 2 * time.Minute
	// maxProblem limits the text of an error in a History, in bytes.
	maxProblem = 1000

	stoppingPods = "stopping the Pods"
)

// advanceUndo takes the next step of an undo.
func (c *Controller) advanceUndo(ctx context.Context, h *history) (time.Duration, error) {
	if h.Undo.Generation != c.generation() {
		// The undo may have been completed since, and repeating it would discard later writes.
		return 0, c.failUndo(ctx, h, "the cluster was recovered meanwhile; check which code and data are in use")
	}

	switch h.Undo.Phase {
	case release.UndoStopping:
		return c.startRevert(ctx, h)
	case release.UndoReverting:
		return c.awaitRevert(ctx, h)
	case release.UndoRestoring:
		return c.restore(ctx, h)
	default:
		return c.startServices(ctx, h)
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

	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	return slices.DeleteFunc(c.term.Cache.ByNamespace[h.Namespace].Sorted(), func(pod *cache.Pod) bool {
		held := owners[pod.Owner] || h.IsProject() && h.HoldsService(pod.Labels)
		return !held || pod.Finished()
	})
}

// stopPods stops the held Pods, and returns the name of one that may still be running, or "". Once
// this has had the turn, no planner creates a Pod from a state without the undo.
func (c *Controller) stopPods(ctx context.Context, h *history) (running string, err error) {
	endTurn, err := c.term.TakeTurn(ctx)
	if err != nil {
		return "", err
	}
	defer endTurn()

	var ops []*logv1.Op
	var events []controller.Event
	for _, pod := range c.heldPods(h.History) {
		c.term.Cache.Lock()
		mayRun := c.term.Cache.MayRun(pod)
		c.term.Cache.Unlock()
		if running == "" && (mayRun || controller.Full(ops)) {
			running = pod.Key.Name
		}
		if pod.Deleting || controller.Full(ops) {
			continue
		}

		op, err := controller.StopPod(c.term.Store, pod, c.term.Now())
		if err != nil {
			return "", err
		}
		if op != nil {
			ops = append(ops, op)
			events = append(events, controller.NewEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing",
				"stopping the Pod to return to "+h.Label(h.Undo.To)+" with its data"))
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
	if _, err := c.stopPods(ctx, h); err != nil {
		return 0, err
	}

	elapsed := c.elapsed(h, "revert "+u.ID)
	var err error
	if !c.hasRequestedRevert(u) {
		_, err = c.cfg.Volumes.RevertForUndo(ctx, storage.UndoRevertRequest{Namespace: h.Namespace, Claims: u.Claims, Request: revertRequest(u)})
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
	if _, err := c.stopPods(ctx, h); err != nil {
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

// restore writes the target's objects. With data, it first waits until all held Pods are gone.
func (c *Controller) restore(ctx context.Context, h *history) (time.Duration, error) {
	u := h.Undo
	if u.Stuck() {
		if left := restoreRetryInterval - c.elapsed(h, "retry "+u.ID); left > 0 {
			return left, nil
		}
		delete(c.timers, h.key())
	}
	if u.WithData() {
		running, err := c.stopPods(ctx, h)
		if err != nil {
			return 0, err
		}
		if running != "" {
			return c.wait(ctx, h, "waiting for pod "+running+" to stop")
		}
	}

	done, err := c.restoreObjects(ctx, h)
	switch {
	case err == nil && !done:
		return c.wait(ctx, h, "waiting for the Pods of removed services to stop")
	case err == nil && u.WithData() && h.IsProject():
		enter(u, release.UndoStarting)
		return 0, c.commit(ctx, h)
	case err == nil:
		return 0, c.completeUndo(ctx, h)
	case ctx.Err() != nil, controller.IsConflict(err), errors.Is(err, consensus.ErrNotLeader), errors.Is(err, consensus.ErrUncertain):
		return 0, err
	}

	// The Pods stay held, because the newer code must not start on the earlier data.
	problem := kind.ClipTo(kind.OneLine(store.Cause(err)), maxProblem)
	if problem == u.Problem {
		return restoreRetryInterval, nil
	}
	u.Problem = problem
	return 0, c.commit(ctx, h)
}

// startServices releases each service once its dependencies are ready. Scheduled tasks start when
// the undo ends.
func (c *Controller) startServices(ctx context.Context, h *history) (time.Duration, error) {
	u := h.Undo
	live, err := c.projectObjects(h.Namespace, workloadKinds)
	if err != nil {
		return 0, err
	}
	live = slices.DeleteFunc(live, func(obj object.Object) bool { return object.KindOf(obj).Name == object.KindCronJob })

	started, awaited := startable(live, u.Started, c.isUp)
	elapsed := c.elapsed(h, fmt.Sprint("start ", u.ID, " ", len(started)))
	if len(awaited) == 0 {
		return 0, c.completeUndo(ctx, h) // all have started, or the others depend on each other
	}

	names := strings.Join(awaited, ", ")
	if elapsed >= dependencyTimeout {
		u.Warning = fmt.Sprintf("service %s was not ready within %s, so the other services were started without it", names, dependencyTimeout)
		return 0, c.completeUndo(ctx, h)
	}

	reason := "waiting for service " + names + " to be ready"
	if len(started) == len(u.Started) {
		return c.wait(ctx, h, reason)
	}
	u.Started = started
	u.Waiting = reason
	return 0, c.commit(ctx, h)
}

// startable returns the services that may run, given those that already may. It also returns the
// services among them for which others still wait.
func startable(workloads objects, already []string, isUp func(object.Object) bool) (started, awaited []string) {
	started = slices.Clone(already)
	for count := -1; count != len(started); {
		count = len(started)
		awaited = nil

		for _, workload := range workloads {
			if slices.Contains(started, serviceOf(workload)) {
				continue
			}
			blocked := false
			for _, other := range workloads {
				if !slices.Contains(dependenciesOf(workload), serviceOf(other)) {
					continue
				}
				if !slices.Contains(started, serviceOf(other)) {
					blocked = true
				} else if !isUp(other) {
					blocked = true
					awaited = append(awaited, serviceOf(other))
				}
			}
			if !blocked {
				started = append(started, serviceOf(workload))
			}
		}
	}
	slices.Sort(awaited)
	return started, slices.Compact(awaited)
}

// isUp reports whether a service has finished or has its ready Pods. The undo has stopped all Pods,
// so any ready one is of the target.
func (c *Controller) isUp(workload object.Object) bool {
	missing := int32(1)
	switch w := workload.(type) {
	case *batchv1.Job:
		return object.KindOf(w).Ended(w)
	case *appsv1.Deployment:
		missing = kind.Deref(w.Spec.Replicas)
	}

	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	for _, pod := range c.term.Cache.ByNamespace[workload.GetNamespace()] {
		if pod.Ready && pod.Labels[release.LabelService] == serviceOf(workload) {
			missing--
		}
	}
	return missing <= 0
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
	c.event(h, corev1.EventTypeWarning, "UndoFailed", "did not return to "+h.Label(h.LastUndo.To)+": "+problem)
	return nil
}

func (c *Controller) completeUndo(ctx context.Context, h *history) error {
	c.endUndo(h, "")
	if h.IsProject() {
		live, err := c.projectObjects(h.Namespace, projectKinds)
		if err != nil {
			return err
		}
		if err := c.finish(h, release.RollingOut, live); err != nil {
			return err
		}
	}
	if err := c.commit(ctx, h); err != nil {
		return err
	}

	u := h.LastUndo
	text := u.User + " returned to " + h.Label(u.To)
	if u.SetAside != "" {
		text += " with its data; the newer data is in snapshot " + u.SetAside
	}
	c.event(h, corev1.EventTypeNormal, "Undone", text)
	return nil
}
