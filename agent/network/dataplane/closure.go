package dataplane

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// A closure is the part of a release.Closure that concerns the network.
type closure struct {
	uid       string
	isolation isolation
	members   []netip.Addr
}

// An isolation is how much of a Pod's traffic is blocked. A higher value blocks more.
type isolation int

const (
	notClosed isolation = iota
	outgoingOnly
	fullyClosed
)

func isolationAt(stage release.ClosureStage) isolation {
	switch stage {
	case release.StageHolding:
		return notClosed
	case release.StageOutgoing:
		return outgoingOnly
	default:
		return fullyClosed
	}
}

func (l localPod) inProject() bool { return release.InProject(l.namespace, l.labels) }

// storedPod returns the object of a local Pod. It is nil if it no longer exists or cannot be decoded.
func (t *DataPlane) storedPod(uid string, l localPod) (_ *corev1.Pod, exists bool) {
	row, ok := t.cfg.Replica.Store().Get(state.Key{Kind: object.KindPod, Namespace: l.namespace, Name: l.name})
	if !ok || row.UID != uid {
		return nil, false
	}

	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return nil, true
	}
	return pod, true
}

// podState reports whether a local Pod still exists, and whether it is meant to keep running. The store
// is never older than the model, so it has every deletion that preceded the end of a closure.
func (t *DataPlane) podState(uid string, l localPod) (exists, desired bool) {
	pod, exists := t.storedPod(uid, l)
	return exists, pod != nil && pod.DeletionTimestamp == nil
}

// localMembers returns the addresses of a project's Pods on this node. It omits deleted Pods that the
// leader has stopped waiting for, which may belong to a version that was undone. The caller holds mu.
func (t *DataPlane) localMembers(namespace string) []netip.Addr {
	var out []netip.Addr
	for uid, l := range t.localPods {
		if l.namespace != namespace || !l.inProject() {
			continue
		}

		exists, desired := t.podState(uid, l)
		stopping := exists && slices.Contains(t.model.closures[namespace].members, l.Addr)
		if desired || stopping {
			out = append(out, l.Addr)
		}
	}
	return out
}

// remoteMembers returns the addresses of a project's Pods on other nodes.
func (m *model) remoteMembers(namespace string) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(m.closures[namespace].members), m.isOwnAddress)
}

// isolationOf returns the isolation that a local Pod must have. That of a deleted Pod never falls: its node
// may receive the deletion only together with the second run or the end of the trial. The caller holds mu.
func (t *DataPlane) isolationOf(uid string, l localPod) isolation {
	project := t.model.closures[l.namespace].isolation
	current := t.closedPods[uid]
	mayBelong := l.inProject() || l.name == ""
	affected := project != notClosed && mayBelong
	if !affected && current == notClosed {
		return notClosed
	}

	if _, desired := t.podState(uid, l); desired {
		return project
	}
	if current == notClosed { // it may be from a closed run, if the table was deleted while the agent was down
		return fullyClosed
	}
	return max(current, project)
}

// closeIfDeleted closes a project's new Pod if it was deleted while its sandbox was being created. Its
// Closure may have ended in the same batch. The caller holds mu.
func (t *DataPlane) closeIfDeleted(uid string, l localPod) {
	if !l.inProject() {
		return
	}
	if _, desired := t.podState(uid, l); !desired {
		t.closedPods[uid] = fullyClosed
	}
}

// hasClosures reports whether the table has closures or needs some. The caller holds mu.
func (t *DataPlane) hasClosures() bool {
	return len(t.model.closures)+len(t.held)+len(t.closedPods) > 0
}

// syncClosures updates closedPods, the held projects, the counters and the resolver, and returns what
// the table must enforce. The caller holds mu.
func (t *DataPlane) syncClosures() loadbalancer.Closures {
	t.syncHeld()

	out := loadbalancer.Closures{Closed: map[netip.Addr][]netip.Addr{}, Paused: map[loadbalancer.Frontend][]netip.Addr{}}
	members := map[string][]netip.Addr{}
	paused := map[string][]loadbalancer.Frontend{}
	for namespace, p := range t.held {
		local := t.localMembers(namespace)
		for _, f := range t.pausedFrontends(p) {
			out.Paused[f] = local
			paused[namespace] = append(paused[namespace], f)
		}
		members[namespace] = slices.Concat(local, t.model.remoteMembers(namespace))
	}
	out.Accepted = t.acceptedClients(paused)

	closed := map[string]isolation{}
	for uid, l := range t.localPods {
		level := t.isolationOf(uid, l)
		if level == notClosed {
			continue
		}

		closed[uid] = level
		out.Closed[l.Addr] = nil
		if peers := members[l.namespace]; slices.Contains(peers, l.Addr) {
			out.Closed[l.Addr] = peers
		}
		if level == outgoingOnly {
			out.Outgoing = append(out.Outgoing, l.Addr)
		}
	}
	t.closedPods = closed

	t.syncBlocked(members)
	return out
}

// adoptClosed finds the Pods that the previous agent had closed. The caller holds mu.
func (t *DataPlane) adoptClosed() error {
	closed, outgoing, err := t.cfg.Table.ClosedPods()
	if err != nil {
		return err
	}

	for uid, l := range t.localPods {
		switch {
		case slices.Contains(outgoing, l.Addr):
			t.closedPods[uid] = max(t.closedPods[uid], outgoingOnly)
		case slices.Contains(closed, l.Addr):
			t.closedPods[uid] = fullyClosed
		}
	}
	return nil
}

// awaitClosure returns nil once the Closure of a Pod's project, if any, is in effect. The node receives
// it before the Pods of a trial, but processes both independently.
func (t *DataPlane) awaitClosure(ctx context.Context, pod *corev1.Pod) error {
	row, exists := t.cfg.Replica.Store().Get(object.ClosureKey(pod.Namespace))
	if !exists || !release.InProject(pod.Namespace, pod.Labels) {
		return nil
	}

	if err := t.AwaitIndex(ctx, row.Version); err != nil {
		return fmt.Errorf("close the project for its trial: %w", err)
	}
	return nil
}

// AwaitOpen waits until this node no longer blocks the traffic of a project.
func (t *DataPlane) AwaitOpen(ctx context.Context, namespace string) error {
	return t.await(ctx, func() bool { return t.model.closures[namespace].isolation == notClosed })
}
