package binding

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// syncManualVolume reconciles a user-created volume.
func (p *pass) syncManualVolume(pv *corev1.PersistentVolume) error {
	if pv.Spec.ClaimRef == nil {
		return p.syncManualUnclaimed(pv)
	}

	if row, exists := p.term.Store.Get(claimKeyOf(pv)); exists {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		if claim.Spec.VolumeName == pv.Name {
			return p.syncManualBound(pv, claim)
		}
	}
	return p.syncManualUnbound(pv)
}

// syncManualUnclaimed reconciles a user-created volume that refers to no claim.
func (p *pass) syncManualUnclaimed(pv *corev1.PersistentVolume) error {
	if pv.DeletionTimestamp != nil {
		p.removeManual(pv)
		return nil
	}
	if pv.Status.Phase == corev1.VolumeAvailable {
		return nil
	}

	version := object.Version(pv)
	storage.Free(pv)
	return p.put(pv, version)
}

// syncManualBound reconciles a user-created volume and the claim that is bound to it.
func (p *pass) syncManualBound(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	if pv.Status.Phase != corev1.VolumeBound || pv.Spec.ClaimRef.UID != claim.UID {
		storage.ReclaimVolume(pv, claim)
		if err := p.put(pv, object.Version(pv)); err != nil {
			return err
		}
	}

	claimCapacity := claim.Status.Capacity[corev1.ResourceStorage]
	volumeCapacity := pv.Spec.Capacity[corev1.ResourceStorage]
	if claim.Status.Phase == corev1.ClaimBound && claimCapacity.Cmp(volumeCapacity) == 0 {
		return nil
	}
	storage.BindClaim(claim, pv)
	return p.put(claim, object.Version(claim))
}

// syncManualUnbound reconciles a user-created volume that refers to a claim, if that claim does not
// exist or is not bound to the volume.
func (p *pass) syncManualUnbound(pv *corev1.PersistentVolume) error {
	until, expires := storage.KeptUntil(pv)
	expired := expires && p.now.After(until)
	if expired || pv.DeletionTimestamp != nil {
		p.removeManual(pv)
		return nil
	}

	reserved := pv.Spec.ClaimRef.UID == ""
	if reserved || pv.Status.Phase == corev1.VolumeReleased {
		return nil
	}

	version := object.Version(pv)
	storage.Release(pv, p.now)
	return p.put(pv, version)
}

// removeManual deletes a user-created PersistentVolume. The volume's files are kept.
func (p *pass) removeManual(pv *corev1.PersistentVolume) {
	p.ops = append(p.ops, object.RemoveAt(p.term.Store, object.KeyOf(pv), object.Version(pv), p.now))
}
