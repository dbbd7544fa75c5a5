package model

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Reader reads single volumes from the store.
type Reader struct {
	Store *state.Store
	// Recoveries returns how often the cluster has been recovered from an older Raft log. If nil, it
	// never has.
	Recoveries func() uint64
}

// ReadVolume decodes a PersistentVolume. It returns nil if the volume is not a built-in volume on
// one node, or if its data is being deleted.
func (r *Reader) ReadVolume(row *state.Row) (*Volume, error) {
	pv, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	if !storage.IsManaged(pv) || storage.VolumeNode(pv) == "" {
		return nil, nil
	}
	if pv.Spec.ClaimRef == nil || pv.DeletionTimestamp != nil {
		return nil, nil
	}

	volumeState, err := object.VolumeStateOf(r.Store, pv)
	if err != nil {
		return nil, err
	}
	claim, err := r.readBoundClaim(pv)
	if err != nil {
		return nil, err
	}

	return &Volume{
		PV:        pv,
		Claim:     claim,
		State:     volumeState,
		Ownership: storage.OwnershipOf(pv),
		Replicas:  volumeState.Replicas,
		Move:      volumeState.Move,
	}, nil
}

// FindVolume is like ReadVolume, but takes a name. It also returns nil if there is no such volume.
func (r *Reader) FindVolume(name string) (*Volume, error) {
	row, exists := r.Store.Get(VolumeKey(name))
	if !exists {
		return nil, nil
	}
	return r.ReadVolume(row)
}

// readBoundClaim returns the claim that a volume is bound to, or nil if that claim was deleted.
func (r *Reader) readBoundClaim(pv *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	if _, released := storage.KeptUntil(pv); released {
		return nil, nil
	}

	row, exists := r.Store.Get(ClaimKey(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name))
	if !exists {
		return nil, nil
	}
	claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return nil, err
	}
	if claim.Spec.VolumeName != pv.Name {
		return nil, nil // a new claim with the same name
	}
	return claim, nil
}

// Generation returns how often the cluster has been recovered from an older Raft log.
func (r *Reader) Generation() uint64 {
	if r.Recoveries == nil {
		return 0
	}
	return r.Recoveries()
}

// Recovered reports whether the Raft log may be older than the data on the nodes.
func (r *Reader) Recovered() bool { return r.Generation() > 0 }

// Confirmed reports whether a mirrored volume has a record that no recovery can have undone.
func (r *Reader) Confirmed(v *Volume) bool {
	return v.State.Mirror != nil && v.State.Mirror.Generation >= r.Generation()+v.State.Mirror.Inherited
}

// MayBeNewer reports whether a node can legitimately have a later generation of a volume than the
// Raft log.
func (r *Reader) MayBeNewer(v *Volume, node string) bool {
	return node == v.Owner() || r.Recovered()
}

// FindConfirmed returns the volume with an ID if it has a confirmed mirror record, or nil.
func (r *Reader) FindConfirmed(id string) *Volume {
	v, err := r.FindVolume(id)
	if err != nil || v == nil || v.ID() != id || !r.Confirmed(v) {
		return nil // a pass reports the error
	}
	return v
}
