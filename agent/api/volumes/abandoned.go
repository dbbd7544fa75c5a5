package volumes

import (
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/store/volumeops"
)

// abandonedClaim stands for the claim of an abandoned volume, which only the previous leader had in memory.
const abandonedClaim = "interrupted-restore"

// protectStaged keeps DiscardAbandoned from deleting new volumes until the result is called.
func (s *Server) protectStaged(volumes []volumeops.RestoredVolume) (done func()) {
	for _, v := range volumes {
		s.unbound.Store(v.ID, struct{}{})
	}

	return func() {
		for _, v := range volumes {
			s.unbound.Delete(v.ID)
		}
	}
}

// DiscardAbandoned makes a node delete those of its staged images and directories whose restore has
// ended. Discarding and binding both create the PersistentVolume, so only one of them can commit.
func (s *Server) DiscardAbandoned(ctx context.Context, node string, staged []string) {
	abandoned := volumeops.Restore{Namespace: ingress.SystemNamespace, Node: node}
	for _, id := range staged {
		if s.isAbandoned(id) {
			abandoned.Volumes = append(abandoned.Volumes, volumeops.RestoredVolume{Claim: abandonedClaim, ID: id})
		}
	}
	s.discard(ctx, abandoned)
}

func (s *Server) isAbandoned(id string) bool {
	_, running := s.unbound.Load(id)
	if running || len(validation.IsDNS1123Label(id)) > 0 {
		return false
	}

	// A preview records its volumes in advance, and discards them itself.
	for _, row := range s.Cfg.Consensus.Store().List(cluster.KindProjectCopy, "", "") {
		record, err := object.Decode[cluster.ProjectCopy](row)
		if err != nil || slices.ContainsFunc(record.Pending, func(p cluster.PendingVolume) bool { return p.ID == id }) {
			return false
		}
	}
	return s.volumeNamed(id) == nil
}
