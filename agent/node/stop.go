package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/container"
)

// stopFinished stops the remaining containers of a finished Pod and then releases the Pod's
// resources. Containers remain if the leader marked the Pod as finished while this node was
// unreachable.
func (w *podWorker) stopFinished(ctx context.Context, pod *corev1.Pod) error {
	w.stopProbes()
	statuses := w.node.statuses(w.uid)
	if slices.ContainsFunc(statuses, func(s container.Status) bool { return s.State == container.Running }) {
		w.event(pod, corev1.EventTypeNormal, "Killing", "stopping remaining containers: "+pod.Status.Reason)
		if err := w.stopAll(ctx, pod, statuses, stopWithin(0)); err != nil {
			return err
		}
	}
	if w.terminal {
		return nil
	}
	if err := w.releaseResources(ctx); err != nil {
		return fmt.Errorf("release pod resources: %w", err)
	}
	w.terminal = true
	return nil
}

// releaseResources releases the volumes, network attachment and namespaces of a finished Pod. Such
// a Pod is kept only for inspection. It keeps its IP address, because the address is still listed
// in its status.
func (w *podWorker) releaseResources(ctx context.Context) error {
	if w.node.cfg.Volumes != nil {
		if err := w.node.cfg.Volumes.Remove(string(w.uid)); err != nil {
			return err
		}
	}
	if err := w.node.cfg.Driver.ReleaseSandbox(ctx, string(w.uid)); err != nil {
		return err
	}
	if w.node.cfg.Network != nil {
		return w.node.cfg.Network.Dismiss(ctx, string(w.uid))
	}
	return nil
}

// delete stops the Pod within its grace period and reports to the leader that the Pod is gone.
func (w *podWorker) delete(ctx context.Context, pod *corev1.Pod) (time.Time, bool, error) {
	for name := range w.probes {
		w.stopProbe(name)
	}
	if len(w.node.statuses(w.uid)) > 0 {
		if w.stopDeadline.IsZero() || deletionGrace(pod) < w.gracePeriod { // otherwise this is a retry
			w.event(pod, corev1.EventTypeNormal, "Killing", "stopping with a grace period of "+w.remainingGrace(pod).Round(time.Second).String())
		}
		w.release(ctx, pod)
	}
	err := w.clean(ctx, func() stopLimit { return w.deletionLimit(pod) })
	if err != nil && !w.onlyFilesLeft(ctx, err) {
		return time.Time{}, false, err
	}
	w.node.reports.Gone(pod, w.killed...)
	return time.Time{}, false, err
}

// onlyFilesLeft reports whether the Pod has no running containers and its cleanup failed only
// because the disk is read-only. The files that remain must not delay the Pod's replacement on
// another node.
func (w *podWorker) onlyFilesLeft(ctx context.Context, err error) bool {
	if !errors.Is(err, syscall.EROFS) {
		return false
	}
	list, err := w.node.cfg.Driver.List(ctx, string(w.uid))
	return err == nil && !slices.ContainsFunc(list, func(s container.Status) bool { return s.State == container.Running })
}

// terminationDeadline returns the time by which a terminating Pod must have stopped. The grace
// period starts at the first call, which is made when the first container is signaled. The deadline
// therefore does not depend on another node's clock. If the grace period is shortened later, the
// earlier deadline applies.
func (w *podWorker) terminationDeadline(pod *corev1.Pod) time.Time {
	grace := deletionGrace(pod)
	if deadline := time.Now().Add(grace); w.stopDeadline.IsZero() || grace < w.gracePeriod && deadline.Before(w.stopDeadline) {
		w.gracePeriod = grace
		w.stopDeadline = deadline
	}
	return w.stopDeadline
}

// remainingGrace returns how much of a terminating Pod's grace period is left.
func (w *podWorker) remainingGrace(pod *corev1.Pod) time.Duration {
	if w.stopDeadline.IsZero() {
		return deletionGrace(pod)
	}
	return max(time.Until(w.terminationDeadline(pod)), 0)
}

// deletionGrace returns the grace period with which the Pod was deleted.
func deletionGrace(pod *corev1.Pod) time.Duration {
	if s := pod.DeletionGracePeriodSeconds; s != nil {
		return time.Duration(*s) * time.Second
	}
	return 0
}

// orphanLimit returns the limit for a Pod that is no longer in the store.
func (w *podWorker) orphanLimit() stopLimit {
	if w.pod == nil || w.pod.DeletionTimestamp != nil {
		w.gracePeriod = 0
		return stopWithin(0)
	}
	return stopWithin(terminationGrace(w.pod))
}

// clean removes all of the Pod's resources from this node. It calls limit just before it stops
// the processes, because the earlier steps may be slow. It returns early with an error if the grace
// period is shortened meanwhile.
func (w *podWorker) clean(ctx context.Context, limit func() stopLimit) error {
	w.stopProbes()
	w.stopHooks()
	for name, p := range w.pulls {
		p.cancel()
		delete(w.pulls, name)
	}
	statuses, err := w.node.cfg.Driver.List(ctx, string(w.uid))
	if err != nil {
		return err
	}
	if err := w.stopAll(ctx, w.pod, statuses, limit()); err != nil {
		return err
	}
	var errs []error
	for _, s := range statuses {
		errs = append(errs, w.remove(ctx, s.ID))
		if w.pod != nil && rootKey(w.pod, s.ID, s.Labels[labelImage]) != s.ID.String() {
			errs = append(errs, w.node.cfg.Images.Release(ctx, sharedRootKey(s.ID, s.Labels[labelImage])))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	w.containersRemoved.Store(true)
	w.node.containersRemoved.Notify()
	if w.node.cfg.Volumes != nil { // before the sandbox: the cleanup is retried while the sandbox exists
		if err := w.node.cfg.Volumes.Remove(string(w.uid)); err != nil {
			return err
		}
	}
	if err := w.node.cfg.Driver.RemoveSandbox(ctx, string(w.uid)); err != nil {
		return err
	}
	if w.node.cfg.Network != nil {
		if err := w.node.cfg.Network.Dismiss(ctx, string(w.uid)); err != nil {
			return err
		}
	}
	w.node.addresses.Release(string(w.uid))
	return nil
}

// stopAll stops the app containers concurrently, and then the sidecars.
func (w *podWorker) stopAll(ctx context.Context, pod *corev1.Pod, list []container.Status, limit stopLimit) error {
	defer w.recordKills(ctx, pod, list, limit)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	minGrace := time.Duration(0)
	if time.Until(limit.deadline) > 0 || w.gracePeriod > 0 {
		minGrace = minGracePeriod // do not kill a sidecar because other containers were slow
	}
	result := make(chan error, 1)
	go func() { result <- w.stopInOrder(ctx, pod, list, limit, minGrace) }()
	woken := false
	defer func() {
		if woken { // pass the wakeup on: it may have had other causes too
			w.wake()
		}
	}()
	for {
		select {
		case err := <-result:
			return err
		case <-w.woken:
			woken = true
			if at, ok := w.mustStopBy(); ok && at.Before(limit.latest().Add(-time.Second)) {
				cancel()
				if err := <-result; err == nil {
					return nil // the containers stopped just in time
				}
				return errors.New("grace period was shortened")
			}
		}
	}
}

// stopInOrder stops the containers within limit. Groups after the first get at least minGrace.
func (w *podWorker) stopInOrder(ctx context.Context, pod *corev1.Pod, list []container.Status, limit stopLimit, minGrace time.Duration) error {
	for i, batch := range containerspec.StopOrder(pod, list) {
		var group errgroup.Group
		for _, s := range batch {
			if s.State == container.Running {
				grace := max(time.Until(limit.deadline), 0)
				if i > 0 {
					grace = max(grace, minGrace)
				}
				if containerspec.IsEphemeral(s) { // an interactive shell ignores the stop signal
					grace = min(grace, minGracePeriod)
				}

				own := limit
				own.deadline = time.Now().Add(grace)
				group.Go(func() error { return w.stopContainer(ctx, pod, s.ID, own) })
			}
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// mustStopBy returns the time by which the Pod must have stopped, according to the Pod's current
// state in the store.
func (w *podWorker) mustStopBy() (time.Time, bool) {
	pod, err := w.node.pod(w.uid)
	if err != nil {
		return time.Time{}, false
	}
	if pod == nil {
		return time.Now(), w.node.cfg.Replica.Synced() && w.pod != nil && w.pod.DeletionTimestamp != nil
	}
	if pod.DeletionTimestamp == nil {
		return time.Time{}, false
	}
	return w.deletionLimit(pod).latest(), true
}

func (w *podWorker) remove(ctx context.Context, id container.ID) error {
	w.node.cfg.LogArchive.Finish(id)
	if err := w.node.cfg.Driver.Remove(ctx, id); err != nil {
		return err
	}
	notify.Signal(w.node.freed).Notify()
	if w.node.cfg.Volumes != nil {
		if err := w.node.cfg.Volumes.Release(id.Pod, rootName(id)); err != nil {
			return err
		}
	}
	return w.node.cfg.Images.Release(ctx, id.String())
}

// finish stops the sidecars of a Pod whose app containers have terminated, and reports its final
// status.
func (w *podWorker) finish(ctx context.Context, pod *corev1.Pod, statuses []container.Status) error {
	w.stopProbes()
	w.stopHooks()

	limit := stopWithin(terminationGrace(pod))
	if w.evicted != "" {
		limit = limit.extend(core.StopExtension)
	}
	err := w.stopAll(ctx, pod, statuses, limit)
	w.report(ctx, pod, w.relist(ctx, statuses))
	return err
}

func terminationGrace(pod *corev1.Pod) time.Duration {
	if s := pod.Spec.TerminationGracePeriodSeconds; s != nil {
		return time.Duration(*s) * time.Second
	}
	return 30 * time.Second
}
