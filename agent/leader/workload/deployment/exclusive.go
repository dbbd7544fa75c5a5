package deployment

import (
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/consensus/state"
)

// planExclusive creates the Deployment's single Pod only when no other Pod exists, not even a
// terminating one. A terminating Pod may still be running until its node reports that it has
// exited.
func (w strategy) planExclusive(d *step, current, old podCounts, present int) {
	d.removeAll(old.active, w.removalReason())
	d.removeAll(workload.Surplus(current.active, len(current.active)-w.replicas), "the workload was scaled down")
	if present == 0 {
		d.create = min(w.replicas, 1)
	}
}

// occupied returns the number of exclusive Pods of this Deployment.
func (e *rollout) occupied(without map[state.Key]bool) int {
	n := 0
	for key := range e.Cache.Exclusive[e.d.Namespace+"/"+e.d.Name] {
		if !without[key] {
			n++
		}
	}
	return n
}
