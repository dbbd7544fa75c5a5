package object

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// UnreservedMirror returns the state of the mirrored volume that a claim names, if that volume
// belongs to the claim and has not got its reservation back. Otherwise it returns nil.
func UnreservedMirror(store *state.Store, claim *corev1.PersistentVolumeClaim) *storage.MirrorState {
	row, exists := store.Get(state.Key{Kind: KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !exists {
		return nil
	}
	pv, err := Decode[corev1.PersistentVolume](row)
	if err != nil || pv.DeletionTimestamp != nil {
		return nil // the controllers report an error
	}
	if ref := pv.Spec.ClaimRef; ref == nil || ref.Namespace != claim.Namespace || ref.Name != claim.Name {
		return nil
	}

	recorded, err := VolumeStateOf(store, pv)
	if err != nil || recorded.Mirror == nil || !recorded.Mirror.Unreserved {
		return nil
	}
	return recorded.Mirror
}
