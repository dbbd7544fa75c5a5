package replica

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// leavesWithMirrors reports whether the volume's group leaves its owner in any drain or shutdown.
// It does if Pods use it and all its volumes have a mirror in sync, because the move then costs no
// more than the eviction of a Pod without volumes.
func (p *pass) leavesWithMirrors(v *volume) bool {
	if !v.own.Mirrored || len(v.group.pods) == 0 {
		return false
	}
	p.Cache.Lock()
	n := p.Cache.Nodes[v.owner()]
	leaving := n != nil && n.Drain.Leaving != nil
	p.Cache.Unlock()
	if !leaving || slices.ContainsFunc(v.group.volumes, func(other *volume) bool { return !other.own.Mirrored || !other.replicated() }) {
		return false
	}
	for _, pod := range v.group.pods {
		for _, claim := range pod.Lasting() {
			if p.isLocalManual(pod.Key.Namespace, claim[len(pod.Key.Namespace)+1:]) {
				return false
			}
		}
	}
	return true
}

// isLocalManual reports whether a claim is bound to a user's volume that is tied to one node.
func (p *pass) isLocalManual(namespace, name string) bool {
	row, ok := p.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if !ok {
		return false
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return true
	}
	if row, ok = p.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}); !ok {
		return false
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	return err != nil || storage.IsManual(v) && storage.VolumeNode(v) != ""
}
