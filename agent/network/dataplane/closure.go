package dataplane

import (
	"context"
	"fmt"
	"maps"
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
	closed  bool
	members []netip.Addr
}

func (l localPod) inProject() bool { return release.InProject(l.namespace, l.labels) }

// podState reports whether a local Pod still exists, and whether it is meant to keep running. The store
// is never older than the model, so it has every deletion that preceded the end of a closure.
func (t *DataPlane) podState(uid string, l localPod) (exists, desired bool) {
	row, ok := t.cfg.Replica.Store().Get(state.Key{Kind: object.KindPod, Namespace: l.namespace, Name: l.name})
	if !ok || row.UID != uid {
		return false, false
	}

	pod, err := object.Decode[corev1.Pod](row)
	return true, err == nil && pod.DeletionTimestamp == nil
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
	return slices.DeleteFunc(slices.Clone(m.closures[namespace].members), func(addr netip.Addr) bool {
		return slices.ContainsFunc(m.nodes[m.self].blocks, func(block netip.Prefix) bool { return block.Contains(addr) })
	})
}

// mustClose reports whether a local Pod must be closed. A deleted Pod never opens: its node may receive
// the deletion of a failed version only together with the end of the trial. The caller holds mu.
func (t *DataPlane) mustClose(uid string, l localPod) bool {
	if t.model.closures[l.namespace].closed {
		unknown := l.name == ""
		return l.inProject() || unknown || t.closedPods[uid]
	}
	if !t.closedPods[uid] {
		return false
	}

	_, desired := t.podState(uid, l)
	return !desired
}

// closeIfDeleted closes a project's new Pod if it was deleted while its sandbox was being created. Its
// Closure may have ended in the same batch. The caller holds mu.
func (t *DataPlane) closeIfDeleted(uid string, l localPod) {
	if !l.inProject() {
		return
	}
	if _, desired := t.podState(uid, l); !desired {
		t.closedPods[uid] = true
	}
}

// hasClosures reports whether the table has closures or needs some. The caller holds mu.
func (t *DataPlane) hasClosures() bool {
	return len(t.model.closures)+len(t.held)+len(t.closedPods) > 0
}

// syncClosures updates closedPods, the held projects and the resolver, and returns what the table must
// enforce. The caller holds mu.
func (t *DataPlane) syncClosures() loadbalancer.Closures {
	t.syncHeld()

	out := loadbalancer.Closures{Closed: map[netip.Addr][]netip.Addr{}, Paused: map[loadbalancer.Frontend][]netip.Addr{}}
	members := map[string][]netip.Addr{}
	for namespace, p := range t.held {
		local := t.localMembers(namespace)
		for _, f := range t.pausedFrontends(p) {
			out.Paused[f] = local
		}
		members[namespace] = slices.Concat(local, t.model.remoteMembers(namespace))
	}

	closed := map[string]bool{}
	for uid, l := range t.localPods {
		if !t.mustClose(uid, l) {
			continue
		}

		closed[uid] = true
		out.Closed[l.Addr] = nil
		if peers := members[l.namespace]; slices.Contains(peers, l.Addr) {
			out.Closed[l.Addr] = peers
		}
	}
	t.closedPods = closed

	t.cfg.Names.SetClosed(slices.Collect(maps.Keys(out.Closed)))
	return out
}

// adoptClosed finds the Pods that the previous agent had closed. The caller holds mu.
func (t *DataPlane) adoptClosed() error {
	addrs, err := t.cfg.Table.ClosedPods()
	for uid, l := range t.localPods {
		if slices.Contains(addrs, l.Addr) {
			t.closedPods[uid] = true
		}
	}
	return err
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
	return t.await(ctx, func() bool { return !t.model.closures[namespace].closed })
}
