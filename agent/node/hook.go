package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/runtime/container"
)

// hook is the postStart hook of one container attempt. It runs concurrently with the Pod's worker.
type hook struct {
	id     container.ID
	cancel context.CancelFunc
	exited chan struct{}

	mu   sync.Mutex
	done bool
	err  error
}

func (h *hook) state() (done bool, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.done, h.err
}

// startHook starts a container's postStart hook. The hook is not rerun if the agent dies while it
// is running.
func (w *podWorker) startHook(ctx context.Context, pod *corev1.Pod, c *corev1.Container, id container.ID) {
	if c.Lifecycle == nil || c.Lifecycle.PostStart == nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	h := &hook{id: id, cancel: cancel, exited: make(chan struct{})}
	w.hooks[c.Name] = h
	t := w.target(pod, c, id)
	w.node.wg.Go(func() {
		defer close(h.exited)
		defer cancel()
		err := t.RunHook(ctx, c.Lifecycle.PostStart)
		if err != nil && ctx.Err() == nil {
			w.record.setStopReason(id, "its postStart hook failed: "+err.Error())
			w.event(pod, corev1.EventTypeWarning, "FailedPostStartHook", "container "+c.Name+": "+err.Error())
		}
		h.mu.Lock()
		h.done = true
		h.err = err
		h.mu.Unlock()
		w.wake()
	})
}

// postStartState reports whether an attempt's postStart hook is still running, and returns its
// error if it failed.
func (w *podWorker) postStartState(id container.ID) (pending bool, err error) {
	h := w.hooks[id.Name]
	if h == nil || h.id != id {
		return false, nil
	}
	done, err := h.state()
	return !done, err
}

func (w *podWorker) stopHooks() {
	for name, h := range w.hooks {
		h.cancel()
		<-h.exited
		delete(w.hooks, name)
	}
}

// minGracePeriod is the time that a container gets to exit after its preStop hook has used up the
// grace period. Kubernetes uses the same value.
const minGracePeriod = 2 * time.Second

// stopContainer runs the container's preStop hook within the grace period, then sends the stop
// signal and waits for the rest of the period.
func (w *podWorker) stopContainer(ctx context.Context, pod *corev1.Pod, id container.ID, limit stopLimit) error {
	w.stops.Add(1)
	defer w.stops.Add(-1)

	deadline := limit.deadline
	grace := max(time.Until(deadline), 0)
	_, hookRan := w.preStopDone.Load(id) // true if the grace period was shortened after the hook ran
	if c := containerspec.ContainerNamed(pod, id.Name); c != nil && grace > 0 && !hookRan && c.Lifecycle != nil && c.Lifecycle.PreStop != nil {
		t := w.target(pod, c, id)
		hctx, cancel := context.WithDeadline(ctx, deadline)
		err := t.RunHook(hctx, c.Lifecycle.PreStop)
		timedOut := hctx.Err() != nil
		cancel()
		switch {
		case ctx.Err() != nil:
			return ctx.Err() // the container was not signaled yet; the next call starts over
		case timedOut:
			w.event(pod, corev1.EventTypeWarning, "FailedPreStopHook", fmt.Sprintf("container %s: preStop hook did not finish within the grace period of %s", c.Name, grace.Round(time.Second)))
		case err != nil && !errors.Is(err, container.ErrNotFound):
			w.event(pod, corev1.EventTypeWarning, "FailedPreStopHook", "container "+c.Name+": "+err.Error())
		}
		w.preStopDone.Store(id, true)
		grace = max(time.Until(deadline), minGracePeriod)
	}

	if limit.extended && hasData(pod, id.Name) {
		killed, err := w.node.cfg.Driver.StopExtended(ctx, id, grace, limit.extension)
		if killed {
			w.timedOut.Store(id, true)
		}
		return err
	}
	return w.node.cfg.Driver.Stop(ctx, id, grace)
}
