package volumes

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
)

// replacedVolumes returns the retained volumes that were replaced by a restore or an adoption, as
// opposed to released by deleting their claim. A volume without a record of that was replaced if a
// claim with the same UID has, or had, a later volume.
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
		switch _, retained := storage.KeptUntil(v); {
		case !retained:
		case storage.Replaced(v):
			out[v.Name] = true
		case !storage.Discarded(v) && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "":
			out[v.Name] = last[v.Spec.ClaimRef.UID] != v
		}
	}
	return out
}

// precedeAdoptions returns the volumes whose claim got an adopted volume next.
func precedeAdoptions(volumes []*corev1.PersistentVolume) map[string]bool {
	oldestFirst := slices.SortedStableFunc(slices.Values(volumes), func(a, b *corev1.PersistentVolume) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(boundRank(a), boundRank(b)))
	})

	out := map[string]bool{}
	previous := map[types.UID]string{} // by claim
	for _, v := range oldestFirst {
		if v.Spec.ClaimRef == nil {
			continue
		}
		if name := previous[v.Spec.ClaimRef.UID]; name != "" && volumeops.IsAdopted(v) {
			out[name] = true
		}
		previous[v.Spec.ClaimRef.UID] = v.Name
	}
	return out
}

// boundRank orders a volume that is still bound after those that were created in the same second.
func boundRank(v *corev1.PersistentVolume) int {
	if _, retained := storage.KeptUntil(v); retained {
		return 0
	}
	return 1
}
