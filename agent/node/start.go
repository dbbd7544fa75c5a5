package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// exitTime is when an attempt exited, on the monotonic clock.
type exitTime struct {
	id container.ID
	at time.Time
}

// waitingReason is the reason and message in the status of a waiting container.
type waitingReason struct{ reason, message string }

// retryState is the backoff state of a container that failed to start.
type retryState struct {
	tries  int
	at     time.Time
	config bool // an object that the Pod references was missing or not allowed
}

// action is one step for one container. run, if set, is called immediately and concurrently with
// the actions of the other containers. at is the time of the next sync.
type action struct {
	run func(context.Context) outcome
	at  time.Time
}

// outcome is the result of an action. Actions run concurrently, so they must not modify the worker.
// applyOutcome applies their results afterwards.
type outcome struct {
	container string
	started   bool
	id        container.ID   // the started attempt
	waiting   *waitingReason // why the start failed
	permanent bool           // a retry would fail the same way
	unwanted  bool           // not started, because the Pod should no longer run
	err       error          // logged, and retried after a second
}

// prepare returns the next action for a container. It runs in the worker's goroutine.
func (w *podWorker) prepare(ctx context.Context, pod *corev1.Pod, m containerspec.Member, statuses []container.Status) action {
	now := time.Now()
	c := m.Container
	attempts := containerspec.Attempts(c.Name, statuses)
	unhealthy := false
	if p := w.probes[c.Name]; p != nil && len(attempts) > 0 && p.id == attempts[0].ID {
		unhealthy = p.unhealthy()
	}
	if len(attempts) > 0 {
		_, err := w.postStartState(attempts[0].ID)
		unhealthy = unhealthy || err != nil || imageChanged(pod, m, attempts[0]) || containerspec.RestartsToResize(pod, m, attempts[0])
	}
	restarts := func(last container.Status) bool {
		return containerspec.Restarts(pod, m, last) && !containerspec.StaysStopped(pod, m, last)
	}
	b := backoffOf(pod, c.Name)
	s := planContainer(b, restarts, attempts, unhealthy, w.lastExit(c.Name, attempts), now)
	switch s.kind {
	case doNothing:
		delete(w.waitingReasons, c.Name)
		return action{}
	case doWait:
		w.waitingReasons[c.Name] = &waitingReason{"CrashLoopBackOff", backoffMessage(b, attempts[0].FinishedAt, s.streak)}
		return action{at: s.at}
	case doRestart:
		return action{run: func(ctx context.Context) outcome { return w.restart(ctx, pod, m, attempts[0]) }}
	case doStart:
	}
	if w.node.shuttingDown.Load() {
		w.waitingReasons[c.Name] = &waitingReason{reasonShutdown, messageShutdown}
		return action{}
	}
	if why := w.waitingReasons[c.Name]; why != nil && why.reason == reasonShutdown {
		delete(w.waitingReasons, c.Name)
	}
	if at, why := w.node.mayStart(pod, now); !at.IsZero() {
		if why != "" && w.waitingReasons[c.Name] == nil {
			w.log.Warn("pod is waiting for a leader", "why", why)
			w.waitingReasons[c.Name] = &waitingReason{reasonWaitingForLeader, why}
		}
		return action{at: at}
	}
	if w.heldAfterRecovery(pod, c.Name, len(statuses) > 0) {
		return action{}
	}
	if w.heldForDocker(pod, c.Name) {
		return action{at: now.Add(dockerRetry)}
	}
	if f := w.failed[c.Name]; now.Before(f.at) {
		return action{at: f.at}
	}
	first := w.pulls[c.Name] == nil
	digest, retryAt := w.pollImage(ctx, pod, c)
	if digest == "" {
		if first && w.reserveEarly(pod) {
			retryAt = earlier(retryAt, now.Add(earlySlotTimeout))
		}
		return action{at: retryAt}
	}
	if !w.takeStartSlot(pod) {
		delete(w.waitingReasons, c.Name)
		return action{}
	}
	if at := w.leaseRetryTime(ctx, pod, c, digest, now); !at.IsZero() {
		return action{at: at}
	}
	delete(w.pulls, c.Name) // resolve again on restart: the tag may have moved
	return action{run: func(ctx context.Context) outcome { return w.start(ctx, pod, c, s, digest) }}
}

// earlySlotTimeout is how long a Pod may hold a start slot before it has its image.
const earlySlotTimeout = 200 * time.Millisecond

// reserveEarly takes a start slot, if one is free, and requests the Pod's lease while the image is
// still being resolved. This saves time because most images are already present. If no slot is
// free, it requests no lease, because the lease would expire unused.
func (w *podWorker) reserveEarly(pod *corev1.Pod) bool {
	if w.hasSandbox || !w.node.startQueue.Idle() || !w.node.startQueue.Acquire(pod) {
		return false
	}
	w.needsSlot = true
	w.node.leases.mayStart(pod)
	return true
}

// leaseRetryTime returns when to check again for a Pod that is waiting for its lease or for a
// volume, or zero if the Pod may start. If the wait is long, the Pod gives up its start slot.
func (w *podWorker) leaseRetryTime(ctx context.Context, pod *corev1.Pod, c *corev1.Container, digest string, now time.Time) time.Time {
	waiting := &waitingReason{"WaitingForLease", "no leader with a quorum has granted this Pod's lease yet"}
	leased := w.node.leases.mayStart(pod)
	if err := cmp.Or(w.node.mirrorsReady(pod), w.node.predecessorsStopped(pod), w.node.layerIsFree(ctx, pod, c.Name, digest)); err != nil {
		waiting = &waitingReason{reasonVolume, err.Error()}
	} else if leased {
		w.leaseWaitStart = time.Time{}
		return time.Time{}
	}
	if w.leaseWaitStart.IsZero() {
		w.leaseWaitStart = now
	}
	if now.Sub(w.leaseWaitStart) >= leaseReportDelay {
		w.waitingReasons[c.Name] = waiting
		w.needsSlot = false
	}
	return now.Add(leaseReportDelay)
}

// backoffMessage describes the restart backoff of a container that exited at the given time. The
// message contains an absolute time so that it stays constant, because every status change is a
// write to the store.
func backoffMessage(b backoff, ended time.Time, streak int) string {
	wait := b.delay(streak)
	return fmt.Sprintf("back-off %s, next restart at %s (exited %d times in a row)",
		wait, ended.Add(wait).UTC().Round(time.Second).Format(time.RFC3339), streak)
}

// lastExit returns when the newest attempt exited. The result is cached so that it does not move
// with the wall clock.
func (w *podWorker) lastExit(name string, attempts []container.Status) time.Time {
	if len(attempts) == 0 || attempts[0].State == container.Running {
		delete(w.exits, name)
		return time.Time{}
	}
	last := attempts[0]
	end := w.exits[name]
	if end.id != last.ID {
		end = exitTime{last.ID, w.node.monotonic(last.FinishedAt)}
		w.exits[name] = end
	}
	return end.at
}

// imageChanged reports whether an attempt must be stopped because the Pod now names another image.
// That requires a container that restarts after a clean exit, and an image that is not pinned.
func imageChanged(pod *corev1.Pod, m containerspec.Member, attempt container.Status) bool {
	started := attempt.Labels[labelImageName] // empty if an earlier release started the attempt
	return started != "" && started != m.Image &&
		containerspec.Restarts(pod, m, container.Status{}) && object.PinnedImage(pod, m.Name) == ""
}

func (w *podWorker) restart(ctx context.Context, pod *corev1.Pod, m containerspec.Member, attempt container.Status) outcome {
	c := m.Container
	id := attempt.ID
	grace := terminationGrace(pod)
	why := "failed its probe"
	if imageChanged(pod, m, attempt) {
		why = "has a new image"
	} else if containerspec.RestartsToResize(pod, m, attempt) {
		why = "has new resources"
	} else if p := w.probes[c.Name]; p != nil && p.id == id {
		grace = p.grace(grace)
	}
	if _, err := w.postStartState(id); err != nil {
		why = "failed its postStart hook"
	}
	w.event(pod, corev1.EventTypeNormal, "Killing", "container "+c.Name+" "+why+" and will be stopped")
	return outcome{container: c.Name, err: w.stopContainer(ctx, pod, id, stopWithin(grace))}
}

// start starts one attempt. Failures are reported in the Pod's status.
func (w *podWorker) start(ctx context.Context, pod *corev1.Pod, c *corev1.Container, s step, digest string) outcome {
	out := outcome{container: c.Name}
	for _, id := range s.remove {
		if err := w.remove(ctx, id); err != nil {
			w.log.Warn("cannot remove old container", "container", id.String(), "err", err)
		}
	}
	// The driver does not list a container that never ran, so the Pod's cleanup would not find the
	// root file system and mounts of a failed start. They are removed here.
	id := container.ID{Pod: string(w.uid), Name: c.Name, Attempt: s.attempt}
	w.makeRoom(pod, s.attempt > 0 || w.failed[c.Name].tries > 0)
	reason, err := w.startOnce(ctx, pod, c, s, digest)
	switch {
	case err == nil:
		out.started = true
		out.id = id
	case errors.Is(err, errUnwanted):
		out.unwanted = true
		out.err = w.remove(ctx, id)
	case ctx.Err() != nil:
		out.err = ctx.Err()
	default:
		out.err = w.remove(ctx, id)
		out.waiting = &waitingReason{reason, err.Error()}
		out.permanent = isPermanent(err)
		var program *container.ProgramError
		if errors.As(err, &program) { // the user needs only the error about the command
			out.waiting.message = program.Error()
		}
	}
	return out
}

// applyOutcome updates the worker with the outcome of an action, and returns when to retry.
func (w *podWorker) applyOutcome(ctx context.Context, pod *corev1.Pod, out outcome) time.Time {
	switch {
	case out.started:
		delete(w.failed, out.container)
		delete(w.waitingReasons, out.container)
		w.event(pod, corev1.EventTypeNormal, "Started", "started container "+out.container)
		w.startHook(ctx, pod, containerspec.ContainerNamed(pod, out.container), out.id)
	case out.waiting != nil:
		f := w.failed[out.container]
		f.tries++
		f.at = time.Now().Add(max(time.Second, kubernetesBackoff.delay(f.tries)))
		f.config = out.waiting.reason == reasonConfig
		w.failed[out.container] = f
		if out.permanent && f.tries == 1 {
			return f.at // report the error only if a second attempt also fails
		}
		if out.permanent {
			out.waiting.reason = object.ReasonStartError
		}
		if f.config && f.tries == 1 {
			return f.at // do not report yet: referenced objects may arrive just after the Pod
		}
		w.waitingReasons[out.container] = out.waiting
		w.event(pod, corev1.EventTypeWarning, out.waiting.reason, out.waiting.message)
		return f.at
	}
	return time.Time{}
}

// errUnwanted aborts a container start if the Pod was deleted or marked as finished while an
// earlier step of the start was blocked.
var errUnwanted = errors.New("pod should no longer run")

// unwanted reports whether the Pod has been deleted or has finished, or the node is shutting down.
func (w *podWorker) unwanted() bool {
	if w.node.shuttingDown.Load() {
		return true
	}
	pod, err := w.node.pod(w.uid)
	return err == nil && (pod == nil || pod.DeletionTimestamp != nil || finished(pod))
}

func (w *podWorker) startOnce(ctx context.Context, pod *corev1.Pod, c *corev1.Container, s step, digest string) (reason string, err error) {
	if w.unwanted() { // creating the sandbox may have taken a long time
		return "", errUnwanted
	}
	defer w.node.leases.hold(pod)()
	img, err := w.node.cfg.Images.Config(ctx, digest)
	if err != nil {
		return "InvalidImage", fmt.Errorf("read configuration of image %s: %w", c.Image, err)
	}
	env := w.place()
	if env.Services, err = w.services(pod); err != nil {
		return reasonConfig, err
	}
	env.OnSkippedKey = func(text string) { w.event(pod, corev1.EventTypeWarning, "InvalidEnvironmentVariableNames", text) }
	spec, err := containerspec.ContainerSpec(pod, c, img, env)
	if err != nil {
		return reasonConfig, err
	}
	spec.Security.Allowed = w.node.podConfig.Allowed(pod.Namespace)
	if err := containerspec.Permit(pod.Namespace, spec); err != nil {
		return reasonConfig, err
	}
	if podspec.EphemeralContainer(&pod.Spec, c.Name) != nil {
		if spec.PIDTarget, err = pidTarget(pod, c.Name, w.relist(ctx, nil)); err != nil {
			return reasonTarget, err
		}
	}
	spec.StopSignal = containerspec.StopSignal(c, img)
	spec.MessagePath = cmp.Or(c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
	spec.ID = container.ID{Pod: string(w.uid), Name: c.Name, Attempt: s.attempt}
	labelStreakOf(spec.Labels, s)
	spec.Labels[labelImageName] = c.Image
	spec.Labels[labelImage] = digest
	spec.Labels[labelPodVersion] = w.node.podVersion(pod)
	defer w.node.countStart(pod)()
	defer w.node.starting.add(pod)()
	if err := w.node.checkReverts(pod); err != nil {
		return reasonConfig, err
	}
	if err := w.node.fenceMirrors(ctx, pod); err != nil { // before the mounts, so that they are not older than the lease
		return reasonVolume, err
	}
	defer w.releaseMounts(spec.ID)
	if err := w.mountVolumes(ctx, pod, c, &spec); err != nil {
		return reasonConfig, err
	}
	if w.unwanted() {
		return "", errUnwanted
	}
	start := time.Now()
	if spec.RootFS, err = w.node.cfg.Images.Mounts(ctx, rootKey(pod, spec.ID, digest), digest); err != nil {
		return "CreateContainerError", fmt.Errorf("unpack image %s: %w", c.Image, err)
	}
	if spec.RootFS, err = w.withLayer(ctx, pod, c.Name, digest, spec.RootFS); err != nil {
		return "CreateContainerError", err
	}
	if err := w.node.recordImage(ctx, pod, &spec); err != nil {
		return "CreateContainerError", err
	}
	if w.unwanted() { // unpacking may have taken a long time
		return "", errUnwanted
	}
	if !w.node.leases.mayStart(pod) {
		return "WaitingForLease", errors.New("the Pod's lease expired before the container could start")
	}
	started, err := w.node.beginStart(pod, c.Name)
	if err != nil {
		return "", err
	}
	defer started()
	unpacked := time.Now()
	w.node.startWatches.record(pod)
	err = w.node.cfg.Driver.Start(ctx, spec)
	w.node.startWatches.record(pod)
	if err == nil {
		w.node.cfg.LogArchive.Track(pod, spec.ID)
	}
	w.record.setStartDurations(spec.ID, unpacked.Sub(start), time.Since(unpacked))
	if !w.node.waitedForRoom(pod, unpacked) { // the runtime creates mount points in volumes
		w.node.runtimeHealth.started(ctx, digest, time.Since(unpacked), err)
	}
	switch {
	case errors.Is(err, container.ErrNoProfile):
		return reasonConfig, err
	case err != nil:
		return "RunContainerError", err
	}
	return "", nil
}

// isPermanent reports whether a start would fail with err every time.
func isPermanent(err error) bool {
	var specErr *container.SpecError
	return errors.As(err, &specErr) && !specErr.Temporary
}

// labelImage is the container label that records the digest of its image.
const labelImage = "image"

// labelImageName is the container label that records the image as the Pod named it at the start.
const labelImageName = "image-name"
