package nodehealth

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// leases holds the Pod leases of one term. Granting a lease reads the store and updates the table
// while holding mu, so that no lease is granted for a Pod that has been replaced.
type leases struct {
	mu    sync.Mutex
	table *lease.Table
	due   time.Time // earliest expiry that a replacement is waiting for, or zero
}

// Lease grants a node leases for the Pods that are bound to it, and returns the UIDs of those Pods.
// It first confirms with a quorum that this node is still the leader.
func (c *Monitor) Lease(ctx context.Context, node string, pods []string) ([]string, error) {
	if err := c.Consensus.Confirm(ctx); err != nil {
		return nil, err
	}
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	bound := map[string]bool{}
	for _, row := range c.Store.List(object.KindPod, "", object.NodeIndex(node)) {
		bound[row.UID] = true
	}
	now := time.Now()
	var granted []string
	for _, pod := range pods {
		if bound[pod] && c.leases.table.Step(now, lease.Request{Pod: pod}).OK {
			granted = append(granted, pod)
		}
	}
	return granted, nil
}

// takeLease reports whether a replacement for p may start. If so, p is never granted a lease again.
func (c *Monitor) takeLease(p *cache.Pod) bool {
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	a := c.leases.table.Step(time.Now(), lease.Take{Pod: p.Uid})
	if !a.OK && (c.leases.due.IsZero() || a.At.Before(c.leases.due)) {
		c.leases.due = a.At
	}
	return a.OK
}

// leaseDue returns and clears the earliest expiry that a replacement is waiting for.
func (c *Monitor) leaseDue() time.Time {
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	due := c.leases.due
	c.leases.due = time.Time{}
	return due
}

// pruneLeases drops the leases of Pods that have been deleted from the store.
func (c *Monitor) pruneLeases() {
	c.Cache.Lock()
	deleted := c.deletedLeases
	c.deletedLeases = nil
	c.Cache.Unlock()
	c.leases.mu.Lock()
	defer c.leases.mu.Unlock()
	for _, uid := range deleted {
		c.leases.table.Step(time.Now(), lease.Deleted{Pod: uid})
	}
}

// gatherExpired collects the exclusive Pods whose leases have expired on nodes that are not lost.
// This happens if a node does not report the expiry or cannot obtain leases. The caller must hold
// the cache's lock.
func (l *nodeLoss) gatherExpired(evidence map[string]string) (more bool) {
	for _, slot := range slices.Sorted(maps.Keys(l.Cache.Exclusive)) {
		for _, p := range l.Cache.Exclusive[slot].Sorted() {
			n := l.Cache.Nodes[p.Node]
			if _, fresh := evidence[p.Node]; fresh || n == nil || n.Lost() || !p.Deleting && (!l.owners.Owns(p) || p.Finished()) {
				continue
			}
			if len(l.pods)+len(l.exclusive) == maxLost {
				return true
			}
			if !l.leaseExpired(p, n) || !n.Away() && !p.Deleting && !p.Ready && !l.stoppedByLeaseLoss(p) || !l.takeLease(p) {
				continue
			}
			l.reasons[p] = "lease expired on node " + p.Node
			l.pods = append(l.pods, p)
		}
	}
	return false
}

// stoppedByLeaseLoss reports whether a Pod's node has stopped the Pod because its lease was lost,
// and no container is running. A Pod that exited for another reason needs no lease until its node
// restarts it.
func (l *nodeLoss) stoppedByLeaseLoss(p *cache.Pod) bool {
	pod, err := controller.ReadPod(l.Store, p)
	if err != nil {
		return false
	}
	lost := false
	for _, s := range pod.Status.ContainerStatuses {
		if s.State.Running != nil {
			return false
		}
		for _, terminated := range []*corev1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
			lost = lost || terminated != nil && terminated.Reason == object.ReasonLeaseLost
		}
	}
	return lost
}

// leaseExpired reports whether a Pod's lease has expired. If the lease is still valid and the
// node's agent is unavailable, it schedules a sync for the time of expiry. An unavailable agent is
// given lease.Wait to return, because a Pod without a lease may still get one after the agent
// restarts.
func (l *nodeLoss) leaseExpired(p *cache.Pod, n *cache.Node) bool {
	l.leases.mu.Lock()
	defer l.leases.mu.Unlock()
	until := l.leases.table.Until(p.Uid)
	if away := n.Since.Add(lease.Wait); n.Away() && away.After(until) {
		until = away
	}
	if l.now.Before(until) {
		if n.Away() && (l.leases.due.IsZero() || until.Before(l.leases.due)) {
			l.leases.due = until
		}
		return false
	}
	return true
}

// holdForLease returns an operation that marks an exclusive Pod on a lost node as terminating. The
// Pod stays in the store until its lease expires or its node confirms that the Pod has stopped. No
// replacement starts until then.
func (l *nodeLoss) holdForLease(p *cache.Pod) (*logv1.Op, error) {
	pod, err := controller.ReadPod(l.Store, p)
	if err != nil {
		return nil, err
	}
	l.leases.mu.Lock()
	until := l.leases.table.Until(p.Uid)
	l.leases.mu.Unlock()
	now := controller.Stamp(l.wall)
	var noGrace int64
	pod.DeletionTimestamp = &now
	pod.DeletionGracePeriodSeconds = &noGrace
	pod.Status.Reason = object.ReasonLeaseHeld
	pod.Status.Message = fmt.Sprintf("%s; the replacement Pod waits until %s, when the lease of node %s expires",
		l.reasons[p], until.UTC().Format("15:04:05.0"), p.Node)
	for i := range pod.Status.Conditions {
		if c := &pod.Status.Conditions[i]; c.Type == corev1.PodReady || c.Type == corev1.ContainersReady {
			c.Status = corev1.ConditionFalse
			c.Reason = pod.Status.Reason
			c.Message = pod.Status.Message
			c.LastTransitionTime = metav1.Time{Time: now.Time}
		}
	}
	l.events = append(l.events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeWarning, object.ReasonLeaseHeld, pod.Status.Message))
	return object.Put(pod, p.Version)
}
