package volumes

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/storage"
)

// replaced names the kept volumes whose claims have got others from backups. Their claims were not
// deleted then: a claim of the same UID has, or had, a later volume.
func replaced(volumes []*corev1.PersistentVolume) map[string]bool {
	last := map[types.UID]*corev1.PersistentVolume{} // that claims have, or had at their end
	for _, v := range volumes {
		if v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID == "" {
			continue
		}
		// Two of one second tell nothing, and one that its claim has is not kept.
		_, kept := storage.KeptUntil(v)
		if l := last[v.Spec.ClaimRef.UID]; l == nil || !kept || v.CreationTimestamp.After(l.CreationTimestamp.Time) {
			last[v.Spec.ClaimRef.UID] = v
		}
	}
	out := map[string]bool{}
	for _, v := range volumes {
		if _, kept := storage.KeptUntil(v); kept && !storage.Discarded(v) && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "" {
			out[v.Name] = last[v.Spec.ClaimRef.UID] != v
		}
	}
	return out
}
