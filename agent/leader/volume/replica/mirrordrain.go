package replica

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// leavesWithMirrors reports whether the volume's group leaves its owner in any drain or shutdown.
// It does if Pods use it and all its volumes have a mirror in sync, because the move then costs no
// more than the eviction of a Pod without volumes.
func (p *pass) leavesWithMirrors(v *volume) bool {
	if !v.ownership.Mirrored || len(v.group.pods) == 0 || !p.nodeIs(v.owner(), isLeaving) {
		return false
	}

	for _, member := range v.group.volumes {
		if !member.ownership.Mirrored || !member.replicated() {
			return false
		}
	}
	return !slices.ContainsFunc(v.group.pods, p.usesLocalManualVolume)
}

func (p *pass) usesLocalManualVolume(pod *cache.Pod) bool {
	namespace := pod.Key.Namespace
	for _, claim := range pod.Lasting() {
		name := strings.TrimPrefix(claim, namespace+"/")
		if p.isLocalManual(claimKey(namespace, name)) {
			return true
		}
	}
	return false
}

// isLocalManual reports whether a claim is bound to a user's volume that is tied to one node. It
// assumes so if an object cannot be decoded.
func (p *pass) isLocalManual(key state.Key) bool {
	claimRow, exists := p.term.Store.Get(key)
	if !exists {
		return false
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](claimRow)
	if err != nil {
		return true
	}

	volumeRow, exists := p.term.Store.Get(volumeKey(claim.Spec.VolumeName))
	if !exists {
		return false
	}
	pv, err := object.Decode[corev1.PersistentVolume](volumeRow)
	if err != nil {
		return true
	}
	return storage.IsManual(pv) && storage.VolumeNode(pv) != ""
}
