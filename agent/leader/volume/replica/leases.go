package replica

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// recordLeased records whether all Pods that may write to a volume run under leases, and requests
// a lease for those that have none. The answer is recorded in advance because it cannot be
// determined while the node is down.
func (p *pass) recordLeased(v *volume, automatic bool) error {
	if !automatic {
		v.ownership.Leased = false
		return nil
	}
	if !v.ownership.Leased && p.ownerLacks(v) {
		return nil // the node was replaced by another host with the same name
	}

	allLeased := true
	ownerPods := p.term.Store.List(object.KindPod, v.claimRef().Namespace, object.NodeIndex(v.owner()))
	for _, row := range ownerPods {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		mayWrite := core.UsesVolume(pod, v.id()) && !core.PodFinished(pod)
		if !mayWrite || core.Fenced(pod) {
			continue
		}

		allLeased = false
		if err := p.requestLease(v, row, pod); err != nil {
			return err
		}
	}

	v.ownership.Leased = allLeased
	return nil
}

// requestLease asks the node of a Pod that is already scheduled to put the Pod under a lease. The
// lease counts only once the node has confirmed it, because the request may never arrive.
func (p *pass) requestLease(v *volume, row *state.Row, pod *corev1.Pod) error {
	if core.HasLeasedVolume(pod.Annotations) || pod.DeletionTimestamp != nil {
		return nil
	}
	// A transaction can write a Pod only once, and a move replaces the Pod anyway.
	if v.move != nil || p.writes(row.Key) {
		return nil
	}

	volumes := core.PodVolumesOf(pod.Annotations)
	for claim, bound := range volumes {
		if bound.ID == v.id() {
			bound.Leased = true
			bound.Late = true
			volumes[claim] = bound
		}
	}
	if err := core.SetPodVolumes(pod, volumes); err != nil {
		return err
	}
	return p.putObject(pod, row.Version)
}

// writes reports whether the transaction already has an operation on a key.
func (p *pass) writes(key state.Key) bool {
	return slices.ContainsFunc(p.ops, func(op *logv1.Op) bool {
		written := op.GetKey()
		return written.GetKind() == key.Kind &&
			written.GetNamespace() == key.Namespace &&
			written.GetName() == key.Name
	})
}
