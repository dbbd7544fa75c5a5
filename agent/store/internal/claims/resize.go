package claims

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// GrowsMirror reports whether a write enlarges the device of a mirrored volume. Unlike a directory,
// such a volume takes time to grow, and can fail to.
func (ru *Rules) GrowsMirror(w *request.Write) bool {
	next, _ := w.Next.(*corev1.PersistentVolumeClaim)
	old, _ := w.Old.(*corev1.PersistentVolumeClaim)
	if next == nil || old == nil || next.Spec.Resources.Requests.Storage().Cmp(*old.Spec.Resources.Requests.Storage()) <= 0 {
		return false
	}

	row, exists := ru.Rows().Get(state.Key{Kind: object.KindPersistentVolume, Name: next.Spec.VolumeName})
	if !exists {
		return false
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	return err == nil && !storage.GrowsAtOnce(v, next)
}

// UndeletesMirror reports whether a write creates a claim for a mirrored volume that must first
// reserve its space again, which can fail.
func (ru *Rules) UndeletesMirror(w *request.Write) bool {
	next, _ := w.Next.(*corev1.PersistentVolumeClaim)
	old, _ := w.Old.(*corev1.PersistentVolumeClaim)
	return next != nil && old == nil && object.UnreservedMirror(ru.Rows(), next) != nil
}

// WarnResizeObstacles warns about the claims in manifests that still lack a size that an earlier
// change requested.
func WarnResizeObstacles(set *request.Set) {
	for _, w := range set.Writes {
		claim, ok := w.Next.(*corev1.PersistentVolumeClaim)
		if !ok || set.Manifests == nil {
			continue
		}
		if obstacle := storage.ResizeObstacle(claim); obstacle != nil {
			w.Result.Warnings = append(w.Result.Warnings, "persistentvolumeclaim/"+claim.Name+": "+obstacle.Message)
		}
	}
}
