package backend

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// VolumeState returns the state of a PersistentVolume for use in messages. The caller must not modify
// it. If the state cannot be decoded, the result is partial; "volume ls" and "status" report the error.
func (s *Server) VolumeState(v *corev1.PersistentVolume) *storage.VolumeState {
	recorded, _ := object.SharedVolumeState(s.Cfg.Consensus.Store(), v)
	return recorded
}

// VolumeOf returns the PersistentVolume of a claim, or nil if it has none.
func (s *Server) VolumeOf(namespace, claim string) *corev1.PersistentVolume {
	return s.SharedVolumeOf(namespace, claim).DeepCopy()
}

// SharedVolumeOf is like VolumeOf, but the caller must not modify the result.
func (s *Server) SharedVolumeOf(namespace, claim string) *corev1.PersistentVolume {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: claim})
	if !ok {
		return nil
	}
	c, err := object.Shared[corev1.PersistentVolumeClaim](row)
	if err != nil || c.Spec.VolumeName == "" {
		return nil
	}
	if row, ok = s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: c.Spec.VolumeName}); !ok {
		return nil
	}
	v, err := object.Shared[corev1.PersistentVolume](row)
	if err != nil || BelongsToAnother(v, c) {
		return nil
	}
	return v
}

// BelongsToAnother reports whether a volume is bound to a claim other than c. A claim can name any
// volume, so that name alone must not give access to the data.
func BelongsToAnother(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	ref := v.Spec.ClaimRef
	return ref != nil && (ref.Namespace != c.Namespace || ref.Name != c.Name)
}

// ClaimOf returns the key of the claim that a volume is bound to.
func ClaimOf(v *corev1.PersistentVolume) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name}
}

// NewestCopy returns the newest replica that is not on one of the excluded nodes. If there is no
// complete replica, the result's At field is zero.
func NewestCopy(copies []storage.VolumeReplica, excluded []string) (newest storage.VolumeReplica) {
	for _, c := range copies {
		if c.At.After(newest.At) && !slices.Contains(excluded, c.Node) {
			newest = c
		}
	}
	return newest
}

// UsedTogether reports whether one Pod uses both claims.
func UsedTogether(pods []*corev1.Pod, a, b state.Key) bool {
	return a.Namespace == b.Namespace && slices.ContainsFunc(pods, func(p *corev1.Pod) bool {
		claims := core.Claims(p)
		return p.Namespace == a.Namespace && slices.Contains(claims, a.Name) && slices.Contains(claims, b.Name)
	})
}
