package diagnose

import (
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/storage"
)

// describeRevert completes a sentence about a volume that has the revert r.
func describeRevert(r *storage.Revert) string {
	if r.Problem != "" {
		return "is being reverted to a snapshot, but the revert makes no progress: " + r.Problem
	}
	return "is being reverted to a snapshot: " + backend.RevertStep(r)
}

// addRevert reports a running revert, because the volume's Pods are down until it ends.
func (dg *Diagnoser) addRevert(o *Overview, v *mirroredVolume) {
	r := v.recorded.Mirror.Revert
	if r == nil {
		return
	}

	p := objectProblem(backend.ClaimOf(v.PersistentVolume), "revert", v.subject()+" "+describeRevert(r))
	p.Since = r.Since
	p.Transient = r.Problem == "" && dg.Cfg.Now().Sub(r.Since) < startupGrace
	o.add(p.causedBy(nodeDownID(v.recorded.Mirror.PrimaryNode())))
}

// explainRevert describes a running revert.
func (v *mirroredVolume) explainRevert(e *printer.Explanation) {
	if r := v.recorded.Mirror.Revert; r != nil {
		e.Add("revert", e.Now, "The volume "+describeRevert(r), "the revert started at "+e.When(r.Since)+"; no Pod can use the volume until it ends")
	}
}
