package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
)

// An ending is when an attempt ended, by the clock that durations are measured with.
type ending struct {
	id container.ID
	at time.Time
}

// A waitingReason is what the status says about a container that does not run.
type waitingReason struct{ reason, message string }

// A retryState spaces out attempts at what does not work.
type retryState struct {
	tries  int
	at     time.Time
	config bool // something was missing that its Pod names, or was not allowed
}

// An action is one step of one container: what to run now, side by side with
// the other containers', and when to look again.
type action struct {
	run func(context.Context) outcome
	at  time.Time
}

// An outcome is what came of an action. Actions run beside each other, so they
// leave it to settle to change the worker.
type outcome struct {
	container string
	started   bool
	id        container.ID   // of what was started
	note      *waitingReason // why it could not be started
	hopeless  bool           // and would not be next time either
	unwanted  bool           // it was not started, as its Pod is no longer to run
	err       error          // for the log, tried again in a second
}

// prepare decides, in the worker's own goroutine, what a container needs.
func (w *podWorker) prepare(ctx context.Context, pod *corev1.Pod, m containerspec.Member, have []container.Status) action {
	now, c := time.Now(), m.Container
	attempts := containerspec.AttemptsOf(c.Name, have)
	unhealthy := false
	if p := w.probes[c.Name]; p != nil && len(attempts) > 0 && p.id == attempts[0].ID {
		unhealthy = p.unhealthy()
	}
	if len(attempts) > 0 {
		_, err := w.hooked(attempts[0].ID)
		unhealthy = unhealthy || err != nil
	}
	restarts := func(last container.Status) bool {
		return containerspec.Restarts(pod, m, last) && !containerspec.StaysStopped(pod, m, last)
	}
	s := planContainer(restarts, attempts, unhealthy, w.endOf(c.Name, attempts), now)
	switch s.do {
	case doNothing:
		delete(w.waitingReasons, c.Name)
		return action{}
	case doWait:
		w.waitingReasons[c.Name] = &waitingReason{"CrashLoopBackOff", backingOff(attempts[0].FinishedAt, s.streak)}
		return action{at: s.at}
	case doRestart:
		return action{run: func(ctx context.Context) outcome { return w.restart(ctx, pod, c, attempts[0].ID) }}
	case doStart:
	}
	if at, why := w.node.mayStart(pod, now); !at.IsZero() {
		if why != "" && w.waitingReasons[c.Name] == nil {
			w.log.Warn("a Pod waits for a leader", "why", why)
			w.waitingReasons[c.Name] = &waitingReason{reasonAlone, why}
		}
		return action{at: at}
	}
	if f := w.failed[c.Name]; now.Before(f.at) {
		return action{at: f.at}
	}
	first := w.pulls[c.Name] == nil
	digest, again := w.fetched(ctx, pod, c)
	if digest == "" {
		if first && w.beginsAhead(pod) {
			again = earlier(again, now.Add(aheadPatience))
		}
		return action{at: again}
	}
	if !w.mayBegin(pod) {
		delete(w.waitingReasons, c.Name)
		return action{}
	}
	if at := w.unleasedUntil(pod, c, now); !at.IsZero() {
		return action{at: at}
	}
	delete(w.pulls, c.Name) // a restart asks again: the name may mean another image then
	return action{run: func(ctx context.Context) outcome { return w.start(ctx, pod, c, s, digest) }}
}

// aheadPatience is how long a Pod keeps its turn before it has its image.
const aheadPatience = 200 * time.Millisecond

// beginsAhead takes the turn of a Pod whose image is looked for, if nobody waits for one,
// and asks for its lease: most images are here already. Without its turn it would only
// have a lease that lapses.
func (w *podWorker) beginsAhead(pod *corev1.Pod) bool {
	if w.made || !w.node.turns.Idle() || !w.node.turns.Take(pod) {
		return false
	}
	w.asks = true
	w.node.leases.mayStart(pod)
	return true
}

// unleasedUntil tells when to ask again for a Pod that may not start without its lease;
// zero: it may start. Others have its turn if that takes long.
func (w *podWorker) unleasedUntil(pod *corev1.Pod, c *corev1.Container, now time.Time) time.Time {
	if w.node.leases.mayStart(pod) {
		w.unleased = time.Time{}
		return time.Time{}
	}
	if w.unleased.IsZero() {
		w.unleased = now
	}
	if now.Sub(w.unleased) >= leaseTold {
		w.waitingReasons[c.Name] = &waitingReason{"WaitingForLease", "no leader with a quorum has granted this Pod's lease yet"}
		w.asks = false
	}
	return now.Add(leaseTold)
}

// backingOff says how long a container that ended at a time waits for its restart, and
// when that is by the clock of this machine: the same however often it is asked, as
// statuses are written down.
func backingOff(ended time.Time, streak int) string {
	wait := backoff(streak)
	return fmt.Sprintf("back-off %s, next try at %s, after %d early ends in a row",
		wait, ended.Add(wait).UTC().Round(time.Second).Format(time.RFC3339), streak)
}

// endOf is when the newest attempt ended, which is asked again and again and must
// not move with the wall clock.
func (w *podWorker) endOf(name string, attempts []container.Status) time.Time {
	if len(attempts) == 0 || attempts[0].State == container.Running {
		delete(w.ends, name)
		return time.Time{}
	}
	last := attempts[0]
	end := w.ends[name]
	if end.id != last.ID {
		end = ending{last.ID, w.node.ago(last.FinishedAt)}
		w.ends[name] = end
	}
	return end.at
}

func (w *podWorker) restart(ctx context.Context, pod *corev1.Pod, c *corev1.Container, id container.ID) outcome {
	grace, why := graceOf(pod), "failed its probe"
	if p := w.probes[c.Name]; p != nil && p.id == id {
		grace = p.grace(grace)
	}
	if _, err := w.hooked(id); err != nil {
		why = "failed its postStart"
	}
	w.event(pod, corev1.EventTypeNormal, "Killing", "container "+c.Name+" "+why+" and will be stopped")
	return outcome{container: c.Name, err: w.end(ctx, pod, id, grace)}
}

// start runs one attempt. What goes wrong is told in the status.
func (w *podWorker) start(ctx context.Context, pod *corev1.Pod, c *corev1.Container, s step, digest string) outcome {
	out := outcome{container: c.Name}
	for _, id := range s.remove {
		if err := w.remove(ctx, id); err != nil {
			w.log.Warn("cannot remove an old container", "container", id.String(), "err", err)
		}
	}
	// The driver does not list a container that never ran, so the Pod's cleanup would not find the
	// root file system and mounts of a failed start. They are removed here.
	id := container.ID{Pod: string(w.uid), Name: c.Name, Attempt: s.attempt}
	reason, err := w.startOnce(ctx, pod, c, s, digest)
	switch {
	case err == nil:
		out.started, out.id = true, id
	case errors.Is(err, errUnwanted):
		out.unwanted, out.err = true, w.remove(ctx, id)
	case ctx.Err() != nil:
		out.err = ctx.Err()
	default:
		out.err = w.remove(ctx, id)
		out.note, out.hopeless = &waitingReason{reason, err.Error()}, hopeless(err)
		var program *container.ProgramError
		if errors.As(err, &program) { // whoever wrote the command needs no more
			out.note.message = program.Error()
		}
	}
	return out
}

// settle takes note of what came of an action, and returns when to try again.
func (w *podWorker) settle(ctx context.Context, pod *corev1.Pod, out outcome) time.Time {
	switch {
	case out.started:
		delete(w.failed, out.container)
		delete(w.waitingReasons, out.container)
		w.event(pod, corev1.EventTypeNormal, "Started", "started container "+out.container)
		w.startHook(ctx, pod, containerspec.ContainerNamed(pod, out.container), out.id)
	case out.note != nil:
		f := w.failed[out.container]
		f.tries++
		f.at = time.Now().Add(max(time.Second, backoff(f.tries)))
		f.config = out.note.reason == reasonConfig
		w.failed[out.container] = f
		if out.hopeless && f.tries == 1 {
			return f.at // it is told once the second try has confirmed it
		}
		if out.hopeless {
			out.note.reason = object.ReasonStartError
		}
		if f.config && f.tries == 1 {
			return f.at // what a new Pod names comes a moment after it
		}
		w.waitingReasons[out.container] = out.note
		w.event(pod, corev1.EventTypeWarning, out.note.reason, out.note.message)
		return f.at
	}
	return time.Time{}
}

// errUnwanted ends a start whose Pod was deleted or given up while an earlier step blocked.
var errUnwanted = errors.New("the Pod is no longer to run")

// unwanted reports whether the Pod has been deleted or has finished.
func (w *podWorker) unwanted() bool {
	pod, err := w.node.pod(w.uid)
	return err == nil && (pod == nil || pod.DeletionTimestamp != nil || finished(pod))
}

func (w *podWorker) startOnce(ctx context.Context, pod *corev1.Pod, c *corev1.Container, s step, digest string) (reason string, err error) {
	if w.unwanted() { // the sandbox may have taken long
		return "", errUnwanted
	}
	defer w.node.leases.keep(pod)()
	img, err := w.node.cfg.Images.Config(ctx, digest)
	if err != nil {
		return "InvalidImage", fmt.Errorf("read the configuration of image %s: %w", c.Image, err)
	}
	at := w.place()
	if at.Services, err = w.services(pod); err != nil {
		return reasonConfig, err
	}
	at.Left = func(text string) { w.event(pod, corev1.EventTypeWarning, "InvalidEnvironmentVariableNames", text) }
	spec, err := containerspec.ContainerSpec(pod, c, img, at)
	if err != nil {
		return reasonConfig, err
	}
	spec.Security.Allowed = w.node.podConfig.Allowed(pod.Namespace)
	if err := containerspec.Permit(pod.Namespace, spec); err != nil {
		return reasonConfig, err
	}
	spec.StopSignal = containerspec.StopSignal(c, img)
	spec.MessagePath = cmp.Or(c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
	spec.ID = container.ID{Pod: string(w.uid), Name: c.Name, Attempt: s.attempt}
	spec.Labels[labelStreak] = strconv.Itoa(s.streak)
	spec.Labels[labelImage], spec.Labels[labelSeen] = digest, w.node.seen(pod)
	if err := w.mountVolumes(ctx, pod, c, &spec); err != nil {
		return reasonConfig, err
	}
	if w.unwanted() {
		return "", errUnwanted
	}
	began := time.Now()
	if spec.RootFS, err = w.node.cfg.Images.Mounts(ctx, rootKey(pod, spec.ID, digest), digest); err != nil {
		return "CreateContainerError", fmt.Errorf("unpack image %s: %w", c.Image, err)
	}
	if w.unwanted() { // unpacking may have taken long
		return "", errUnwanted
	}
	if !w.node.leases.mayStart(pod) {
		return "WaitingForLease", errors.New("the Pod's lease has run out meanwhile")
	}
	unpacked := time.Now()
	err = w.node.cfg.Driver.Start(ctx, spec)
	w.record.made(spec.ID, unpacked.Sub(began), time.Since(unpacked))
	w.node.runtimeHealth.started(ctx, digest, time.Since(unpacked), err)
	switch {
	case errors.Is(err, container.ErrNoProfile):
		return reasonConfig, err
	case err != nil:
		return "RunContainerError", err
	}
	return "", nil
}

// hopeless tells whether a start would fail alike each time.
func hopeless(err error) bool {
	var own *container.SpecError
	return errors.As(err, &own) && !own.Passing
}

// labelImage keeps the digest a container was started from.
const labelImage = "image"
