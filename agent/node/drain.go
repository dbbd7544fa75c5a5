package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

const (
	// releaseTimeout bounds the wait for one response of the leader. It does not include the Pod's
	// electionAllowance.
	releaseTimeout = 6 * time.Second
	// maxReleaseTime bounds the wait for slow nodes. A hung router is replaced in less time.
	maxReleaseTime = 30 * time.Second

	// drainTimeout limits how long a Pod may take to accept and answer pending connections. The wait
	// is also limited to a quarter of the Pod's remaining grace period.
	drainTimeout = 10 * time.Second
	// leasedDrainTimeout applies to a Pod that runs under a lease, which may be about to expire.
	leasedDrainTimeout = 2 * time.Second

	// reasonNotDrained is the Event for a Pod that is signaled although requests may fail.
	reasonNotDrained = "TrafficNotDrained"
	maxNamedNodes    = 5 // in an Event
)

// release waits until the Pod receives no new connections and has answered the pending ones. The
// containers are signaled only after release returns, so no request is lost. release does not wait
// if the Pod has no grace period.
func (w *podWorker) release(ctx context.Context, pod *corev1.Pod) {
	grace := w.remainingGrace(pod)
	if w.released || grace == 0 || w.node.cfg.Network == nil {
		return
	}

	w.awaitNodes(ctx, pod, releaseLimit(grace), func(ctx context.Context) ([]string, error) {
		return w.releaseAcrossElection(ctx, pod, electionAllowance(pod, grace))
	})
	w.released = true
	w.drainConnections(ctx, pod, w.remainingGrace(pod)/4)
}

// stopTraffic is like release for a Pod that is not deleted. It does not wait for a leader to be
// elected, because a Pod that holds a lease has only seconds left without a leader.
func (w *podWorker) stopTraffic(ctx context.Context, pod *corev1.Pod, nodesLimit, drainLimit time.Duration) {
	if w.node.cfg.Network == nil {
		return
	}

	nodesLimit = min(nodesLimit, releaseLimit(terminationGrace(pod)))
	w.awaitNodes(ctx, pod, nodesLimit, func(ctx context.Context) ([]string, error) {
		ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
		defer cancel()
		return w.node.cfg.Network.Release(ctx, pod)
	})
	w.drainConnections(ctx, pod, drainLimit)
}

// releaseLimit returns how long a Pod with the given grace period waits for slow nodes.
func releaseLimit(grace time.Duration) time.Duration {
	return min(releaseTimeout+grace, maxReleaseTime)
}

// awaitNodes calls release until no node is late, for at most limit. It emits an Event for a wait
// that takes several calls, and a warning if it gives up.
func (w *podWorker) awaitNodes(ctx context.Context, pod *corev1.Pod, limit time.Duration, release func(context.Context) ([]string, error)) {
	waitCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	late, err := release(waitCtx)
	if err != nil {
		w.warnNotDrained(ctx, pod, "the leader has not confirmed that traffic to the Pod has stopped: "+err.Error())
		return
	}
	if len(late) == 0 {
		return
	}

	message := fmt.Sprintf("waiting up to %v for %s to stop sending traffic to the Pod", limit.Round(time.Second), nameNodes(late))
	w.event(pod, corev1.EventTypeNormal, "Killing", message)
	// "skein explain" shows the last of these Events, which must not describe a finished wait.
	defer w.event(pod, corev1.EventTypeNormal, "Killing", "stopping after waiting for "+nameNodes(late))

	for waitCtx.Err() == nil && !w.graceShortened(pod) {
		stillLate, err := release(waitCtx)
		if err != nil {
			break
		}
		if len(stillLate) == 0 {
			return
		}
		late = stillLate
	}
	w.warnNotDrained(ctx, pod, nameNodes(late)+" may still send traffic to the Pod")
}

// graceShortened reports whether pod has been deleted again with a shorter grace period.
func (w *podWorker) graceShortened(pod *corev1.Pod) bool {
	current, err := w.node.pod(w.uid)
	if err != nil || current == nil {
		return false // the leader ends the wait for a Pod that no longer exists
	}
	return deletionGrace(current) < deletionGrace(pod)
}

func nameNodes(nodes []string) string {
	if len(nodes) > maxNamedNodes {
		return fmt.Sprintf("%s and %d more", strings.Join(nodes[:maxNamedNodes], ", "), len(nodes)-maxNamedNodes)
	}
	return strings.Join(nodes, ", ")
}

func (w *podWorker) warnNotDrained(ctx context.Context, pod *corev1.Pod, why string) {
	if ctx.Err() != nil {
		return // the next agent waits again
	}
	w.log.Warn("stopping pod before its traffic has drained", "reason", why)
	w.event(pod, corev1.EventTypeWarning, reasonNotDrained, "stopping although "+why)
}

// releaseAcrossElection calls Network.Release, and retries while a leader is being elected.
func (w *podWorker) releaseAcrossElection(ctx context.Context, pod *corev1.Pod, allowance time.Duration) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout+allowance)
	defer cancel()

	var leaderlessSince time.Time // when the node lost contact with the leader
	for {
		tried := time.Now()
		late, err := w.node.cfg.Network.Release(ctx, pod)
		if err == nil {
			return late, nil
		}
		if leaderlessSince.IsZero() || time.Since(tried) > releaseRetry { // a slow failure means that a leader existed until now
			leaderlessSince = time.Now()
		}
		if time.Since(leaderlessSince) > max(leaderlessTimeout, allowance) {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(releaseRetry):
		}
	}
}

// drainConnections waits until the Pod has answered its pending connections. When a process exits,
// the kernel resets the connections that the process has not accepted yet. On a busy host, a
// process may be slow to accept connections.
func (w *podWorker) drainConnections(ctx context.Context, pod *corev1.Pod, limit time.Duration) {
	limit = min(limit, drainTimeout)
	if core.Leased(pod.Annotations) {
		limit = min(limit, leasedDrainTimeout)
	}
	waitCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	err := w.node.cfg.Driver.WaitIdle(waitCtx, string(w.uid))
	switch {
	case err == nil, limit == 0:
	case waitCtx.Err() != nil:
		w.warnNotDrained(ctx, pod, fmt.Sprintf("the Pod has not responded on all of its connections within %v", limit.Round(time.Millisecond)))
	default: // a finished Pod has no network namespace
		w.log.Debug("cannot check the pod for pending connections", "err", err)
	}
}

const releaseRetry = 50 * time.Millisecond

const (
	// leaderlessTimeout is how long release retries without a leader for any Pod. Most elections
	// take less time.
	leaderlessTimeout = 1500 * time.Millisecond
	// maxElectionAllowance covers an election of several terms, as on voters that are short of CPU
	// or have slow disks.
	maxElectionAllowance = 10 * time.Second
)

// electionAllowance returns how long a terminating Pod may wait for a slow election. Other nodes
// may send it traffic until there is a new leader. A Pod that runs under a lease gets no allowance,
// because it needs the rest of its lease to stop cleanly.
func electionAllowance(pod *corev1.Pod, grace time.Duration) time.Duration {
	if core.Leased(pod.Annotations) {
		return 0
	}
	return min(grace, maxElectionAllowance)
}
