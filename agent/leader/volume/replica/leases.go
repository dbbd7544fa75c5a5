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
		v.own.Leased = false
		return nil
	}
	if !v.own.Leased && p.lacks(v) {
		return nil // the node was replaced by another host with the same name
	}
	leased := true
	for _, row := range p.Store.List(object.KindPod, v.Spec.ClaimRef.Namespace, object.NodeIndex(v.owner())) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if !core.UsesVolume(pod, v.id()) || core.PodFinished(pod) || core.Fenced(pod) {
			continue
		}
		leased = false
		if err := p.requestLease(v, row, pod); err != nil {
			return err
		}
	}
	v.own.Leased = leased
	return nil
}

// requestLease asks the node of a Pod that is already scheduled to put the Pod under a lease. The
// lease counts only once the node has confirmed it, because the request may never arrive.
func (p *pass) requestLease(v *volume, row *state.Row, pod *corev1.Pod) error {
	// A transaction can write a Pod only once, and a move replaces the Pod anyway.
	written := slices.ContainsFunc(p.ops, func(op *logv1.Op) bool {
		key := op.GetKey()
		return key.GetKind() == row.Key.Kind && key.GetNamespace() == row.Key.Namespace && key.GetName() == row.Key.Name
	})
	if p.Format() < core.FormatLateLease || core.HasLeasedVolume(pod.Annotations) || pod.DeletionTimestamp != nil || v.Move != nil || written {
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
	op, err := object.Put(pod, row.Version)
	if err != nil {
		return err
	}
	p.ops = append(p.ops, op)
	return nil
}
