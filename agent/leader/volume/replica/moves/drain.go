package moves

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// leavesWithMirrors reports whether the volume's group leaves its owner in any drain or shutdown.
// It does if Pods use it and all its volumes have a mirror in sync, because the move then costs no
// more than the eviction of a Pod without volumes.
func (m *Mover) leavesWithMirrors(v *model.Volume) bool {
	if !v.Ownership.Mirrored || len(v.Group.Pods) == 0 || !m.View.NodeIs(v.Owner(), model.IsLeaving) {
		return false
	}

	for _, member := range v.Group.Volumes {
		if !member.Ownership.Mirrored || !member.Replicated() {
			return false
		}
	}
	return !slices.ContainsFunc(v.Group.Pods, m.usesLocalManualVolume)
}

func (m *Mover) usesLocalManualVolume(pod *cache.Pod) bool {
	namespace := pod.Key.Namespace
	for _, claim := range pod.Lasting() {
		name := strings.TrimPrefix(claim, namespace+"/")
		if m.isLocalManual(model.ClaimKey(namespace, name)) {
			return true
		}
	}
	return false
}

// isLocalManual reports whether a claim is bound to a user's volume that is tied to one node. It
// assumes so if an object cannot be decoded.
func (m *Mover) isLocalManual(key state.Key) bool {
	claimRow, exists := m.View.Store.Get(key)
	if !exists {
		return false
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](claimRow)
	if err != nil {
		return true
	}

	volumeRow, exists := m.View.Store.Get(model.VolumeKey(claim.Spec.VolumeName))
	if !exists {
		return false
	}
	pv, err := object.Decode[corev1.PersistentVolume](volumeRow)
	if err != nil {
		return true
	}
	return storage.IsManual(pv) && storage.VolumeNode(pv) != ""
}
