package failover

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// recordLeased records whether all Pods that may write to a volume run under leases, and requests
// a lease for those that have none. The answer is recorded in advance because it cannot be
// determined while the node is down.
func (p *Promoter) recordLeased(v *model.Volume, automatic bool) error {
	if !automatic {
		v.Ownership.Leased = false
		return nil
	}
	if !v.Ownership.Leased && p.ownerLacks(v) {
		return nil // the node was replaced by another host with the same name
	}

	allLeased := true
	ownerPods := p.View.Store.List(object.KindPod, v.ClaimRef().Namespace, object.NodeIndex(v.Owner()))
	for _, row := range ownerPods {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		mayWrite := core.UsesVolume(pod, v.ID()) && !core.PodFinished(pod)
		if !mayWrite || core.Fenced(pod) {
			continue
		}

		allLeased = false
		if err := p.requestLease(v, row, pod); err != nil {
			return err
		}
	}

	v.Ownership.Leased = allLeased
	return nil
}

// requestLease asks the node of a Pod that is already scheduled to put the Pod under a lease. The
// lease counts only once the node has confirmed it, because the request may never arrive.
func (p *Promoter) requestLease(v *model.Volume, row *state.Row, pod *corev1.Pod) error {
	if core.HasLeasedVolume(pod.Annotations) || pod.DeletionTimestamp != nil {
		return nil
	}
	// A transaction can write a Pod only once, and a move replaces the Pod anyway.
	if v.Move != nil || p.Txn.Writes(row.Key) {
		return nil
	}

	volumes := core.PodVolumesOf(pod.Annotations)
	for claim, bound := range volumes {
		if bound.ID == v.ID() {
			bound.Leased = true
			bound.Late = true
			volumes[claim] = bound
		}
	}
	if err := core.SetPodVolumes(pod, volumes); err != nil {
		return err
	}
	return p.Txn.PutObject(pod, row.Version)
}

// ownerLacks reports whether a volume was missing from its owner's last report.
func (p *Promoter) ownerLacks(v *model.Volume) bool {
	disks, unlock := p.View.Reports.LockDisks()
	defer unlock()

	absent, _ := disks.AbsenceOf(v, v.Owner())
	return absent.Once
}
