package binding

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
)

// claimsInUse returns the NAMESPACE/NAME keys of the claims that scheduled Pods use.
func (s *syncPass) claimsInUse() map[string]bool {
	s.Cache.Lock()
	defer s.Cache.Unlock()
	out := map[string]bool{}
	for _, p := range s.Cache.Pods {
		if p.Holds() {
			for _, claim := range p.Shape.Claims {
				out[strings.TrimSuffix(claim, scheduling.OwnClaim)] = true
			}
		}
	}
	return out
}

// recordUse records when a volume was last used, so that the data's age can be reported when a Pod
// uses the volume again. It reports whether v changed.
func (s *syncPass) recordUse(v *corev1.PersistentVolume) bool {
	if s.inUse == nil {
		s.inUse = s.claimsInUse()
	}
	return storage.RecordVolumeUse(v, s.inUse[v.Spec.ClaimRef.Namespace+"/"+v.Spec.ClaimRef.Name], s.now)
}
