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
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/container"
)

// stopLeft stops what runs of a Pod that has ended: the leader gave it up while
// this machine was away. Then it releases what no container of it needs any more.
func (w *podWorker) stopLeft(ctx context.Context, pod *corev1.Pod) error {
	w.stopProbes()
	have := w.node.statuses(w.uid)
	if slices.ContainsFunc(have, func(s container.Status) bool { return s.State == container.Running }) {
		w.event(pod, corev1.EventTypeNormal, "Killing", "stopping what is left: "+pod.Status.Reason)
		if err := w.stopAll(ctx, pod, have, time.Now()); err != nil {
			return err
		}
	}
	if w.rests {
		return nil
	}
	if err := w.rest(ctx); err != nil {
		return fmt.Errorf("release what it has held: %w", err)
	}
	w.rests = true
	return nil
}

// rest gives back what a Pod holds that has ended for good, and is kept for people to
// ask how: its volumes, its place on the network and its namespaces. Its address stays
// its own, as it is in its status.
func (w *podWorker) rest(ctx context.Context) error {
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

// delete stops the Pod within its grace period and tells the leader that
// nothing is left of it.
func (w *podWorker) delete(ctx context.Context, pod *corev1.Pod) (time.Time, bool, error) {
	for name := range w.probes {
		w.stopProbe(name)
	}
	if len(w.node.statuses(w.uid)) > 0 {
		if w.leaveBy.IsZero() || graceTold(pod) < w.leaveIn { // else it is tried again
			w.event(pod, corev1.EventTypeNormal, "Killing", "stopping, with "+w.left(pod).Round(time.Second).String()+" to finish")
		}
		w.release(ctx, pod)
	}
	err := w.clean(ctx, func() time.Time { return w.goneBy(pod) })
	if err != nil && !w.onlyFilesLeft(ctx, err) {
		return time.Time{}, false, err
	}
	w.node.reports.Gone(pod)
	return time.Time{}, false, err
}

// onlyFilesLeft tells whether all that is left of a Pod is what a disk that has turned
// read-only does not give up: others need not wait for that before they run elsewhere.
func (w *podWorker) onlyFilesLeft(ctx context.Context, err error) bool {
	if !errors.Is(err, syscall.EROFS) {
		return false
	}
	list, err := w.node.cfg.Driver.List(ctx, string(w.uid))
	return err == nil && !slices.ContainsFunc(list, func(s container.Status) bool { return s.State == container.Running })
}

// releasePatience bounds how long a Pod that is to go waits for a leader that lets
// the others let go of it.
const releasePatience = 6 * time.Second

// release waits until nobody sends the Pod anything new, and it has answered who
// came: only then is it told to end, so no request is lost. A Pod that must go at once
// does not wait.
func (w *podWorker) release(ctx context.Context, pod *corev1.Pod) {
	if w.released || w.left(pod) == 0 || w.node.cfg.Network == nil {
		return
	}
	patience, cancel := context.WithTimeout(ctx, releasePatience)
	defer cancel()
	var alone time.Time // since when nobody leads
	for patience.Err() == nil {
		tried := time.Now()
		err := w.node.cfg.Network.Release(patience, pod)
		if err == nil {
			break
		}
		if alone.IsZero() || time.Since(tried) > releaseRetry { // a leader was about it until now
			alone = time.Now()
		}
		if time.Since(alone) > leaderlessPatience {
			w.log.Debug("nobody has let the Pod go", "err", err)
			break
		}
		select {
		case <-patience.Done():
		case <-time.After(releaseRetry):
		}
	}
	w.released = true
	w.quiet(ctx, pod)
}

// quietPatience bounds how long a Pod may take to accept and answer who came to it,
// and so does a quarter of its grace period.
const quietPatience = 2 * time.Second

// quiet waits until the Pod has answered who came to it. A program that ends closes
// its ports, and the kernel cuts off whoever it has not accepted by then: on a busy
// machine it may be late.
func (w *podWorker) quiet(ctx context.Context, pod *corev1.Pod) {
	ctx, cancel := context.WithTimeout(ctx, min(quietPatience, w.left(pod)/4))
	defer cancel()
	if err := w.node.cfg.Driver.Quiet(ctx, string(w.uid)); err != nil {
		w.log.Debug("the Pod is told to end before it has answered all who came", "err", err)
	}
}

const releaseRetry = 50 * time.Millisecond

// leaderlessPatience is how long it tries where there is no leader to ask: longer than
// most elections take. Where none comes the others hear of nothing new, and waiting
// helps nobody.
const leaderlessPatience = 1500 * time.Millisecond

// goneBy is by when a Pod has to be gone that is to go: its grace period counts
// from when its first container is told to end, so from the first call, by no other
// machine's clock. Where a shorter one is told later, the earlier end holds.
func (w *podWorker) goneBy(pod *corev1.Pod) time.Time {
	grace := graceTold(pod)
	if by := time.Now().Add(grace); w.leaveBy.IsZero() || grace < w.leaveIn && by.Before(w.leaveBy) {
		w.leaveIn, w.leaveBy = grace, by
	}
	return w.leaveBy
}

// left is how much of its grace period a Pod has left that is to go.
func (w *podWorker) left(pod *corev1.Pod) time.Duration {
	if w.leaveBy.IsZero() {
		return graceTold(pod)
	}
	return max(time.Until(w.goneBy(pod)), 0)
}

// graceTold is the grace period that a Pod was given when it was to go.
func graceTold(pod *corev1.Pod) time.Duration {
	if s := pod.DeletionGracePeriodSeconds; s != nil {
		return time.Duration(*s) * time.Second
	}
	return 0
}

// lastBy is by when a Pod has to be gone whose row has vanished.
func (w *podWorker) lastBy() time.Time {
	if w.pod == nil || w.pod.DeletionTimestamp != nil {
		w.leaveIn = 0
		return time.Now()
	}
	return time.Now().Add(graceOf(w.pod))
}

// clean removes all of the Pod from this machine. By when it has to be gone is asked
// for when nothing but its processes is between, as what comes before may take its
// time. It returns early, with an error, when a shorter grace period comes in
// meanwhile.
func (w *podWorker) clean(ctx context.Context, by func() time.Time) error {
	w.stopProbes()
	w.stopHooks()
	for name, p := range w.pulls {
		p.cancel()
		delete(w.pulls, name)
	}
	mine, err := w.node.cfg.Driver.List(ctx, string(w.uid))
	if err != nil {
		return err
	}
	if err := w.stopAll(ctx, w.pod, mine, by()); err != nil {
		return err
	}
	var errs []error
	for _, s := range mine {
		errs = append(errs, w.remove(ctx, s.ID))
		if w.pod != nil && rootKey(w.pod, s.ID, s.Labels[labelImage]) != s.ID.String() {
			errs = append(errs, w.node.cfg.Images.Release(ctx, sharedRootKey(s.ID, s.Labels[labelImage])))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	w.emptied.Store(true)
	w.node.emptied.Notify()
	if w.node.cfg.Volumes != nil { // while the sandbox is there, nobody forgets that there may be some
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
	w.node.addresses.Give(string(w.uid))
	return nil
}

// stopAll stops the containers side by side, and then the sidecars.
func (w *podWorker) stopAll(ctx context.Context, pod *corev1.Pod, list []container.Status, deadline time.Time) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	least := time.Duration(0)
	if time.Until(deadline) > 0 || w.leaveIn > 0 {
		least = lastMoment // a sidecar is not killed because others took their time
	}
	result := make(chan error, 1)
	go func() { result <- w.stopInOrder(ctx, pod, list, deadline, least) }()
	woken := false
	defer func() {
		if woken { // for more than was looked at here
			w.wake()
		}
	}()
	for {
		select {
		case err := <-result:
			return err
		case <-w.woken:
			woken = true
			if at, ok := w.mustStopBy(); ok && at.Before(deadline.Add(-time.Second)) {
				cancel()
				if err := <-result; err == nil {
					return nil // it had just stopped
				}
				return errors.New("grace period was cut short")
			}
		}
	}
}

// stopInOrder stops them by then; those that come later get at least that much.
func (w *podWorker) stopInOrder(ctx context.Context, pod *corev1.Pod, list []container.Status, by time.Time, least time.Duration) error {
	for i, together := range containerspec.StopOrder(pod, list) {
		var group errgroup.Group
		for _, s := range together {
			if s.State == container.Running {
				grace := max(time.Until(by), 0)
				if i > 0 {
					grace = max(grace, least)
				}
				group.Go(func() error { return w.end(ctx, pod, s.ID, grace) })
			}
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// mustStopBy tells by when the Pod has to be gone according to the store.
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
	return w.goneBy(pod), true
}

func (w *podWorker) remove(ctx context.Context, id container.ID) error {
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

// finish stops the sidecars of a Pod whose own containers have ended for good, and
// says how it ended.
func (w *podWorker) finish(ctx context.Context, pod *corev1.Pod, have []container.Status) error {
	w.stopProbes()
	w.stopHooks()
	err := w.stopAll(ctx, pod, have, time.Now().Add(graceOf(pod)))
	w.report(ctx, pod, w.relist(ctx, have))
	return err
}

func graceOf(pod *corev1.Pod) time.Duration {
	if s := pod.Spec.TerminationGracePeriodSeconds; s != nil {
		return time.Duration(*s) * time.Second
	}
	return 30 * time.Second
}
