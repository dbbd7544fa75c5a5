package leader

import (
	"github.com/skein-dev/skein/agent/leader/volume/names"
	"github.com/skein-dev/skein/internal/storage/volumename"
)

// VolumeNames returns what the nodes have reported about their disks in this term, or nil if this node
// does not lead.
func (l *Leader) VolumeNames() *names.Registry {
	r := l.active()
	if r == nil {
		return nil
	}
	return r.names
}

// origin returns the cluster's present history.
func (l *Leader) origin() volumename.Origin {
	origin := volumename.Origin{Cluster: l.cfg.ClusterID}
	if l.cfg.Generation != nil {
		origin.Recoveries = l.cfg.Generation()
	}
	return origin
}
