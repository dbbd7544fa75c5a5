package workload

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A PodCounter counts the Pods of a workload that are active, ready, and ready for long enough.
type PodCounter func(minReadySeconds int32) (active, ready, available int32)

// planDeleted proposes new Pod counts for a deleted workload that waits for finalizers. Such a
// workload neither creates nor deletes Pods.
func (d *Driver) planDeleted(obj object.Object, row *state.Row) (*Proposal, error) {
	out := &Proposal{About: controller.AboutObject(obj)}
	count := func(minReadySeconds int32) (active, ready, available int32) {
		for _, p := range d.Cache.ByOwner[row.UID] {
			if !p.Active() {
				continue
			}

			active++
			if !p.Ready {
				continue
			}
			ready++
			if left := time.Duration(minReadySeconds)*time.Second - time.Since(p.Since); left > 0 {
				out.RequeueIn(left)
			} else {
				available++
			}
		}
		return active, ready, available
	}
	d.cfg.Recount(obj, count)
	return out, out.Finish(obj, row)
}
