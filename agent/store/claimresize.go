package store

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// growsMirror reports whether a write enlarges the device of a mirrored volume. Unlike a directory,
// such a volume takes time to grow, and can fail to.
func (s *Store) growsMirror(w *write) bool {
	next, _ := w.next.(*corev1.PersistentVolumeClaim)
	old, _ := w.old.(*corev1.PersistentVolumeClaim)
	if next == nil || old == nil || next.Spec.Resources.Requests.Storage().Cmp(*old.Spec.Resources.Requests.Storage()) <= 0 {
		return false
	}

	row, exists := s.state().Get(state.Key{Kind: object.KindPersistentVolume, Name: next.Spec.VolumeName})
	if !exists {
		return false
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	return err == nil && !storage.GrowsAtOnce(v, next)
}

// undeletesMirror reports whether a write creates a claim for a mirrored volume that must first
// reserve its space again, which can fail.
func (s *Store) undeletesMirror(w *write) bool {
	next, _ := w.next.(*corev1.PersistentVolumeClaim)
	old, _ := w.old.(*corev1.PersistentVolumeClaim)
	return next != nil && old == nil && object.UnreservedMirror(s.state(), next) != nil
}

// warnResizeObstacles warns about the claims in manifests that still lack a size that an earlier
// change requested.
func warnResizeObstacles(set *changeSet) {
	for _, w := range set.writes {
		claim, ok := w.next.(*corev1.PersistentVolumeClaim)
		if !ok || set.manifests == nil {
			continue
		}
		if obstacle := storage.ResizeObstacle(claim); obstacle != nil {
			w.result.Warnings = append(w.result.Warnings, "persistentvolumeclaim/"+claim.Name+": "+obstacle.Message)
		}
	}
}
