// Package observe reads the live state of a Compose project for the planners. It changes nothing.
package observe

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A Cluster reads the objects, Pods and volumes of projects.
type Cluster struct {
	term       *controller.Term
	recoveries func() uint64
}

// New returns a Cluster for one term.
func New(term *controller.Term, recoveries func() uint64) *Cluster {
	return &Cluster{term: term, recoveries: recoveries}
}

// Now returns the time with the precision of an object's creation time.
func (c *Cluster) Now() time.Time { return c.term.Now().UTC().Truncate(time.Second) }

// Generation returns how often the cluster has been recovered from an older Raft log.
func (c *Cluster) Generation() uint64 {
	if c.recoveries == nil {
		return 0
	}
	return c.recoveries()
}

// HasNamespace reports whether a namespace exists and is not being deleted.
func (c *Cluster) HasNamespace(name string) bool {
	_, exists := c.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: name})
	return exists && !c.term.Cache.IsTerminating(name)
}

// HasDeployment reports whether the Deployment of a History exists.
func (c *Cluster) HasDeployment(h *release.History) bool {
	row, ok := c.term.Store.Get(DeploymentKey(h.Namespace, release.DeploymentOf(h.Name)))
	return ok && row.UID == string(h.DeploymentUID)
}
