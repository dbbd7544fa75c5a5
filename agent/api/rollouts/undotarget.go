package rollouts

import (
	"fmt"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

// UndoTarget returns the revision to which an undo without a number would return a workload now, or nil.
// A suggested undo names it, so that the command keeps its meaning after another rollout.
func (s *Server) UndoTarget(workload object.Object) (*object.Revision, error) {
	if apps.RevisedTemplate(workload) != nil {
		revisions, err := s.setRevisions(workload.GetNamespace(), string(workload.GetUID()))
		return setUndoTarget(revisions, 0), err
	}

	rollout, err := s.rolloutIn(workload)
	if err != nil {
		return nil, err
	}
	return s.deploymentUndoTarget(rollout), nil
}

// deploymentUndoTarget is UndoTarget for a Deployment. After an automatic rollback, it returns the
// revision that is already running, so that the spec again matches the Pods.
func (s *Server) deploymentUndoTarget(rollout *object.Rollout) *object.Revision {
	if isRolledBack(rollout) {
		return rollout.Current()
	}
	if active := running(rollout); isComplete(rollout.Deployment, active) && !s.isDesired(rollout, active) {
		return active // the requested change has not started yet
	}
	return rollout.LastGood()
}

func isRolledBack(rollout *object.Rollout) bool {
	return rollout.RollbackTarget != nil && rollout.RollbackTarget.By == object.ByRollback
}

// setUndoTarget returns a set's earlier revision with a number, or nil. 0 selects the last healthy one.
func setUndoTarget(newestFirst []*object.Revision, number int64) *object.Revision {
	for i, rev := range newestFirst {
		matches := rev.Spec.Number == number
		if number == 0 {
			matches = rev.Status.Healthy != nil
		}
		if i > 0 && matches {
			return rev
		}
	}
	return nil
}

// revertHint returns the way back from a finished rollout.
func (s *Server) revertHint(rollout *object.Rollout) string {
	target := s.deploymentUndoTarget(rollout)
	if target == nil {
		return HistoryHint(rollout)
	}

	d := rollout.Deployment
	return fmt.Sprintf(`to revert a finished rollout, run "skein rollout undo deploy/%s%s --to-revision %d"`,
		d.Name, backend.NamespaceFlag(d.Namespace), target.Spec.Number)
}
