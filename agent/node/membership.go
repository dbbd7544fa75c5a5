package node

import (
	"context"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/container"
)

// membershipTimeout limits awaitMembership, because there may be no leader.
const membershipTimeout = 2 * time.Second

// awaitMembership reports the address of a closed project's new Pod, and waits until the Closure lists it.
// The project's other nodes would otherwise drop the Pod's first packets.
func (w *podWorker) awaitMembership(ctx context.Context, pod *corev1.Pod, addr netip.Addr, statuses []container.Status) {
	store := w.node.cfg.Replica.Store()
	if !lacksMembership(store, pod, addr) {
		return
	}

	watch := store.Changed(state.Selector{Kind: release.KindClosure, Namespace: pod.Namespace})
	defer watch.Close()
	w.report(ctx, pod, statuses)

	timeout := time.After(membershipTimeout)
	for lacksMembership(store, pod, addr) {
		select {
		case <-watch.C():
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}

// lacksMembership reports whether a Pod's project is closed, and other nodes do not have its address yet.
func lacksMembership(store *state.Store, pod *corev1.Pod, addr netip.Addr) bool {
	row, exists := store.Get(object.ClosureKey(pod.Namespace))
	if !exists || !addr.IsValid() || !release.InProject(pod.Namespace, pod.Labels) {
		return false
	}
	if len(store.List(object.KindNode, "", "")) == 1 {
		return false
	}

	closure, err := object.Decode[release.Closure](row)
	return err == nil && closure.Stage != release.StageHolding && !slices.Contains(closure.Members, addr.String())
}
