package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/healthcheck"
	"github.com/skein-dev/skein/runtime/container"
)

// prober runs the probes of one container attempt until it is canceled.
type prober struct {
	id     container.ID
	cancel context.CancelFunc
	done   chan struct{}

	mu            sync.Mutex
	health        health
	failed        bool // the startup or liveness probe has failed
	failedProbe   *corev1.Probe
	lastFailure   string // output of the last failure
	reasonUpdates int    // how often the reported failure message was replaced
}

func (p *prober) unhealthy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failed
}

func (p *prober) state() health {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.health
}

// syncProbes starts a prober for each running container that has probes, and stops the probers of
// containers that are no longer running.
func (w *podWorker) syncProbes(ctx context.Context, pod *corev1.Pod, statuses []container.Status) {
	for _, m := range containerspec.Members(pod) {
		c := m.Container
		attempts := containerspec.Attempts(c.Name, statuses)
		if len(attempts) == 0 || attempts[0].State != container.Running {
			w.stopProbe(c.Name)
			continue
		}
		if pending, err := w.postStartState(attempts[0].ID); pending || err != nil {
			continue // probes start after the postStart hook
		}
		if p := w.probes[c.Name]; p != nil {
			if p.id == attempts[0].ID {
				continue
			}
			w.stopProbe(c.Name)
		}
		if c.StartupProbe == nil && c.ReadinessProbe == nil && c.LivenessProbe == nil {
			continue
		}
		w.probes[c.Name] = w.startProbe(ctx, pod, c, attempts[0])
	}
}

func (w *podWorker) stopProbe(name string) {
	if p := w.probes[name]; p != nil {
		p.cancel()
		<-p.done
		delete(w.probes, name)
	}
}

func (w *podWorker) stopProbes() {
	w.stopPortWatch()
	for name := range w.probes {
		w.stopProbe(name)
	}
}

// startProbe starts a prober. If the Pod's stored status describes the same attempt, the prober
// starts from that state, so that an agent restart does not make Pods unready.
func (w *podWorker) startProbe(ctx context.Context, pod *corev1.Pod, c *corev1.Container, run container.Status) *prober {
	ctx, cancel := context.WithCancel(ctx)
	p := &prober{id: run.ID, cancel: cancel, done: make(chan struct{})}
	p.health = health{started: c.StartupProbe == nil, ready: c.StartupProbe == nil && c.ReadinessProbe == nil}
	for _, s := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		if describesRun(s, run) {
			p.health.started = p.health.started || (s.Started != nil && *s.Started)
			p.health.ready = p.health.started && (c.ReadinessProbe == nil || s.Ready)
		}
	}
	target := w.target(pod, c, run.ID)
	started := w.node.monotonic(run.StartedAt)
	go func() {
		defer close(p.done)
		defer cancel()
		w.probe(ctx, p, target, started)
	}()
	return p
}

// describesRun reports whether a stored status is that of a running container. The ID alone does not
// prove it: if a power failure loses a container's record, the next container gets the same ID.
func describesRun(s corev1.ContainerStatus, run container.Status) bool {
	if s.ContainerID != "runc://"+run.ID.String() || s.State.Running == nil {
		return false
	}
	return s.State.Running.StartedAt.Unix() == run.StartedAt.Unix()
}

// target returns the target for the probes and hooks of a container attempt.
func (w *podWorker) target(pod *corev1.Pod, c *corev1.Container, id container.ID) healthcheck.Target {
	at := w.place()
	return healthcheck.Target{Driver: w.node.cfg.Driver, Addr: at.PodIP, Resolv: containerspec.Resolv(pod, at), Pod: pod, Container: c, ID: id}
}

// probe runs the startup probe to completion, then the readiness and liveness probes concurrently.
func (w *podWorker) probe(ctx context.Context, p *prober, t healthcheck.Target, since time.Time) {
	p.mu.Lock()
	started := p.health.started
	p.mu.Unlock()
	if s := t.Container.StartupProbe; s != nil && !started {
		ok := w.probeLoop(ctx, p, t, s, since, func(ok bool) bool { return ok })
		if ctx.Err() != nil {
			return
		}
		if !ok {
			w.failProbe(p, t, "startup", s)
			return
		}
		p.set(func(h *health) { *h = health{started: true, ready: t.Container.ReadinessProbe == nil} })
		w.wake()
	}
	var wg sync.WaitGroup
	if r := t.Container.ReadinessProbe; r != nil {
		wg.Go(func() {
			w.probeLoop(ctx, p, t, r, since, func(ok bool) bool {
				if ok {
					if p.set(func(h *health) {
						h.ready = true
						h.why = ""
						h.failing = false
					}) {
						w.wake()
					}
				} else if p.set(func(h *health) {
					h.ready = false
					h.why = cmp.Or(h.why, p.lastFailure)
					h.reported = true
					h.failing = true
				}) {
					w.reportUnready(p, t)
				}
				return false
			})
		})
	}
	if l := t.Container.LivenessProbe; l != nil {
		wg.Go(func() {
			ok := w.probeLoop(ctx, p, t, l, since, func(bool) bool { return false })
			if !ok && ctx.Err() == nil {
				w.failProbe(p, t, "liveness", l)
			}
		})
	}
	wg.Wait()
}

// set applies f to the health and reports whether it changed.
func (p *prober) set(f func(*health)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.health
	f(&p.health)
	return p.health != before
}

func (w *podWorker) reportUnready(p *prober, t healthcheck.Target) {
	w.event(t.Pod, corev1.EventTypeWarning, "Unhealthy", "container "+t.Container.Name+" is not ready: "+p.state().why)
	w.wake()
}

// failureReportDelay is how long a container must have run before the failure of an early probe is
// reported in its status. Many containers do not respond right after starting, and every status
// update is a write to the store.
const failureReportDelay = 2 * time.Second

// maxReasonUpdates bounds how often the failure message of one attempt is replaced. A container's
// response may differ every time, and every status update is a write to the store.
const maxReasonUpdates = 5

// explain records why the container is not ready, for use in its status. It reports whether the
// reason changed. The reason changes at the first failure and when the kind of failure changes.
func (p *prober) explain() bool {
	return p.set(func(h *health) {
		switch {
		case h.ready:
		case h.why == "":
			h.why = p.lastFailure
		case healthcheck.FailureKind(h.why) != healthcheck.FailureKind(p.lastFailure) && p.reasonUpdates < maxReasonUpdates:
			h.why = p.lastFailure
			p.reasonUpdates++
		}
	})
}

// grace returns the grace period for a container that failed a probe. It returns the probe's
// terminationGracePeriodSeconds if that is set, and otherwise pod, the Pod's grace period.
func (p *prober) grace(pod time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failedProbe != nil && p.failedProbe.TerminationGracePeriodSeconds != nil {
		return time.Duration(*p.failedProbe.TerminationGracePeriodSeconds) * time.Second
	}
	return pod
}

func (w *podWorker) failProbe(p *prober, t healthcheck.Target, kind string, probe *corev1.Probe) {
	p.mu.Lock()
	p.failed = true
	p.failedProbe = probe
	p.health.ready = false
	why := p.lastFailure
	p.mu.Unlock()
	w.record.setStopReason(t.ID, "it failed its "+kind+" probe: "+why)
	w.event(t.Pod, corev1.EventTypeWarning, "Unhealthy",
		fmt.Sprintf("container %s failed its %s probe: %s", t.Container.Name, kind, why))
	w.wake()
}

// probeLoop runs a probe repeatedly and calls onResult whenever a success or failure threshold is
// met. It returns true if ctx is done or onResult(true) returns true. It returns false if
// onResult(false) returns true, or if a startup or liveness probe reaches its failure threshold.
func (w *podWorker) probeLoop(ctx context.Context, p *prober, t healthcheck.Target, probe *corev1.Probe, since time.Time, onResult func(ok bool) bool) bool {
	fatal := probe != t.Container.ReadinessProbe
	plan := healthcheck.NewSchedule(probe, since, time.Now())
	if probe == t.Container.ReadinessProbe {
		plan.AllowStartPeriod(t, since)
	}
	if probe == t.Container.LivenessProbe {
		plan.Early = plan.Due // a liveness probe gains nothing from early probes
	}
	var count healthcheck.Counter
	timer := time.NewTimer(time.Until(plan.Next()))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return true
		case <-timer.C:
		}
		start := time.Now()
		counts := plan.Counts(start)
		err := t.Check(ctx, probe)
		if ctx.Err() != nil {
			return true
		}
		// A restart would not help against a full disk, and would discard the writes that wait.
		if err != nil && (w.frozenSince(start) || fatal && w.node.waitedForRoom(t.Pod, start)) {
			plan.Record(false, start, time.Now())
			timer.Reset(time.Until(plan.Next()))
			continue
		}
		if err != nil {
			p.mu.Lock()
			p.lastFailure = healthcheck.Clip(err.Error(), healthcheck.MaxMessage)
			p.mu.Unlock()
		}
		plan.Record(err == nil, start, time.Now())
		if err == nil || counts {
			count.Add(err == nil)
		}
		if count.Successes >= max(1, probe.SuccessThreshold) && onResult(true) {
			return true
		}
		reportable := count.Failures > 0 || err != nil && start.Sub(since) >= failureReportDelay
		if reportable && p.explain() {
			w.wake()
		}
		if count.Failures >= max(1, probe.FailureThreshold) && (onResult(false) || fatal) {
			return false
		}
		timer.Reset(time.Until(plan.Next()))
	}
}
