package volumes

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/storage"
)

// replacedVolumes returns the retained volumes that were replaced by a restore, as opposed to
// released by deleting their claim. A volume was replaced if a claim with the same UID has, or had,
// a later volume.
func replacedVolumes(volumes []*corev1.PersistentVolume) map[string]bool {
	last := map[types.UID]*corev1.PersistentVolume{} // each claim's current or final volume
	for _, v := range volumes {
		if v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID == "" {
			continue
		}
		// Timestamps have one-second resolution, so prefer the volume that is still bound.
		_, retained := storage.KeptUntil(v)
		if l := last[v.Spec.ClaimRef.UID]; l == nil || !retained || v.CreationTimestamp.After(l.CreationTimestamp.Time) {
			last[v.Spec.ClaimRef.UID] = v
		}
	}
	out := map[string]bool{}
	for _, v := range volumes {
		if _, retained := storage.KeptUntil(v); retained && !storage.Discarded(v) && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "" {
			out[v.Name] = last[v.Spec.ClaimRef.UID] != v
		}
	}
	return out
}
