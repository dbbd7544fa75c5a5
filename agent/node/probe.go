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

// A prober asks one run of a container how it is, until it is told to stop.
type prober struct {
	id     container.ID
	cancel context.CancelFunc
	done   chan struct{}

	mu     sync.Mutex
	health health
	dead   bool // startup or liveness has given up
	fatal  *corev1.Probe
	last   string // transcript of the last failure, for people
	told   int    // how often another failure took the place of the one that was told
}

func (p *prober) unhealthy() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dead
}

func (p *prober) state() health {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.health
}

// syncProbes gives each running container the prober that its probes ask for,
// and stops those of containers that no longer run.
func (w *podWorker) syncProbes(ctx context.Context, pod *corev1.Pod, have []container.Status) {
	for _, m := range containerspec.MembersOf(pod) {
		c := m.Container
		attempts := containerspec.AttemptsOf(c.Name, have)
		if len(attempts) == 0 || attempts[0].State != container.Running {
			w.stopProbe(c.Name)
			continue
		}
		if pending, err := w.hooked(attempts[0].ID); pending || err != nil {
			continue // it is asked nothing before its postStart is over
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
	for name := range w.probes {
		w.stopProbe(name)
	}
}

// startProbe begins with what an earlier agent had found of the same run, so
// that a restart of the agent makes no Pod unready.
func (w *podWorker) startProbe(ctx context.Context, pod *corev1.Pod, c *corev1.Container, run container.Status) *prober {
	ctx, cancel := context.WithCancel(ctx)
	p := &prober{id: run.ID, cancel: cancel, done: make(chan struct{})}
	p.health = health{started: c.StartupProbe == nil, ready: c.StartupProbe == nil && c.ReadinessProbe == nil}
	for _, s := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		if s.Name == c.Name && s.ContainerID == "runc://"+run.ID.String() && s.State.Running != nil {
			p.health.started = p.health.started || (s.Started != nil && *s.Started)
			p.health.ready = p.health.started && (p.health.ready || s.Ready)
		}
	}
	target := w.target(pod, c, run.ID)
	started := w.node.ago(run.StartedAt)
	go func() {
		defer close(p.done)
		defer cancel()
		w.probe(ctx, p, target, started)
	}()
	return p
}

// target is what probes and hooks of a container's run ask.
func (w *podWorker) target(pod *corev1.Pod, c *corev1.Container, id container.ID) healthcheck.Target {
	at := w.place()
	return healthcheck.Target{Driver: w.node.cfg.Driver, Addr: at.PodIP, Resolv: containerspec.Resolv(pod, at), Pod: pod, Container: c, ID: id}
}

// probe runs the startup probe to its end and then the other two side by side.
func (w *podWorker) probe(ctx context.Context, p *prober, t healthcheck.Target, since time.Time) {
	p.mu.Lock()
	started := p.health.started
	p.mu.Unlock()
	if s := t.Container.StartupProbe; s != nil && !started {
		ok := w.rounds(ctx, p, t, s, since, func(ok bool) bool { return ok })
		if ctx.Err() != nil {
			return
		}
		if !ok {
			w.giveUp(p, t, "startup", s)
			return
		}
		p.set(func(h *health) { *h = health{started: true, ready: t.Container.ReadinessProbe == nil} })
		w.wake()
	}
	var both sync.WaitGroup
	if r := t.Container.ReadinessProbe; r != nil {
		both.Go(func() {
			w.rounds(ctx, p, t, r, since, func(ok bool) bool {
				if ok {
					if p.set(func(h *health) { h.ready, h.why, h.failing = true, "", false }) {
						w.wake()
					}
				} else if p.set(func(h *health) { h.ready, h.why, h.told, h.failing = false, cmp.Or(h.why, p.last), true, true }) {
					w.tellUnready(p, t)
				}
				return false
			})
		})
	}
	if l := t.Container.LivenessProbe; l != nil {
		both.Go(func() {
			ok := w.rounds(ctx, p, t, l, since, func(bool) bool { return false })
			if !ok && ctx.Err() == nil {
				w.giveUp(p, t, "liveness", l)
			}
		})
	}
	both.Wait()
}

// set changes the health and tells whether it is another now.
func (p *prober) set(f func(*health)) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.health
	f(&p.health)
	return p.health != before
}

func (w *podWorker) tellUnready(p *prober, t healthcheck.Target) {
	w.event(t.Pod, corev1.EventTypeWarning, "Unhealthy", "container "+t.Container.Name+" is not ready: "+p.state().why)
	w.wake()
}

// toldAfter is how long a container must have run before a failure is told that does not count
// yet: many answer nothing in their first moment, and statuses are written down.
const toldAfter = 2 * time.Second

// maxRetold bounds how often the status of one run is given another explanation: what a
// container answers may change each time, and statuses are written down.
const maxRetold = 5

// explain keeps why a container is not ready, for its status, and tells whether that
// is news: the first failure, or one of another kind.
func (p *prober) explain() bool {
	return p.set(func(h *health) {
		switch {
		case h.ready:
		case h.why == "":
			h.why = p.last
		case healthcheck.KindOfFailure(h.why) != healthcheck.KindOfFailure(p.last) && p.told < maxRetold:
			h.why = p.last
			p.told++
		}
	})
}

// grace is how long a container gets to stop that failed its probe: what that probe
// says, else its Pod's.
func (p *prober) grace(pod time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fatal != nil && p.fatal.TerminationGracePeriodSeconds != nil {
		return time.Duration(*p.fatal.TerminationGracePeriodSeconds) * time.Second
	}
	return pod
}

func (w *podWorker) giveUp(p *prober, t healthcheck.Target, which string, probe *corev1.Probe) {
	p.mu.Lock()
	p.dead, p.fatal = true, probe
	p.health.ready = false
	why := p.last
	p.mu.Unlock()
	w.record.blame(t.ID, "it failed its "+which+" probe: "+why)
	w.event(t.Pod, corev1.EventTypeWarning, "Unhealthy",
		fmt.Sprintf("container %s failed its %s probe: %s", t.Container.Name, which, why))
	w.wake()
}

// rounds probes until ctx ends, tell says that it has heard enough, or the
// failure threshold of a startup or liveness probe is reached; then it returns
// false. tell hears every verdict: thresholds have been counted.
func (w *podWorker) rounds(ctx context.Context, p *prober, t healthcheck.Target, probe *corev1.Probe, since time.Time, tell func(ok bool) bool) bool {
	fatal := probe != t.Container.ReadinessProbe
	plan := healthcheck.NewSchedule(probe, since, time.Now())
	if probe == t.Container.ReadinessProbe {
		plan.AllowStartPeriod(t, since)
	}
	if probe == t.Container.LivenessProbe {
		plan.Early = plan.Due // to know sooner that a container lives is of no use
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
		begun := time.Now()
		counts := plan.Counts(begun)
		err := t.Check(ctx, probe)
		if ctx.Err() != nil {
			return true
		}
		if err != nil && w.stoodStill(begun) {
			plan.Asked(false, begun, time.Now())
			timer.Reset(time.Until(plan.Next()))
			continue
		}
		if err != nil {
			p.mu.Lock()
			p.last = healthcheck.Clip(err.Error(), healthcheck.MaxExplained)
			p.mu.Unlock()
		}
		plan.Asked(err == nil, begun, time.Now())
		if err == nil || counts {
			count.Add(err == nil)
		}
		if count.Good >= max(1, probe.SuccessThreshold) && tell(true) {
			return true
		}
		tells := count.Bad > 0 || err != nil && begun.Sub(since) >= toldAfter
		if tells && p.explain() {
			w.wake()
		}
		if count.Bad >= max(1, probe.FailureThreshold) && (tell(false) || fatal) {
			return false
		}
		timer.Reset(time.Until(plan.Next()))
	}
}
