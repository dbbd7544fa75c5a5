package binding

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
)

// claimsInUse are the claims of all Pods that have a node, as placement names them.
func (s *settling) claimsInUse() map[string]bool {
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

// noteUse writes on a volume since when no Pod has used it, so that whoever takes it up hears how
// old the data is. It answers whether that has changed.
func (s *settling) noteUse(v *corev1.PersistentVolume) bool {
	if s.inUse == nil {
		s.inUse = s.claimsInUse()
	}
	return storage.NoteVolumeUse(v, s.inUse[v.Spec.ClaimRef.Namespace+"/"+v.Spec.ClaimRef.Name], s.now)
}
