package releases

import (
	"cmp"
	"context"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
)

// returnService gives a service its objects of the previous release. The cluster writes them, so that a
// rollback depends neither on the submitter's token nor on a webhook that the release has broken.
func (r *runner) returnService(ctx context.Context, h *history.Copy, run *release.Run, s *release.Step) error {
	err := r.writeEarlier(ctx, h, run, s)
	if err != nil && write.IsTransient(ctx, err) {
		return err
	}
	if err != nil {
		s.State = release.StepFailed
		s.Final = true
		run.Warn(plan.Clip("cannot roll back all objects of " + s.Service + ": " + store.Cause(err)))
		return nil
	}

	if !s.NewProgram && !s.Unproven && s.Problem != nil { // a Pod that has crashed may be backing off, or stay stopped
		if err := r.stopService(ctx, s.Service, "to start it with its earlier files"); err != nil {
			return err
		}
	}

	s.State = release.StepRecovering
	return r.noteWritten(s, true)
}

func (r *runner) writeEarlier(ctx context.Context, h *history.Copy, run *release.Run, s *release.Step) error {
	earlier, err := r.writer.SavedSource(h, cmp.Or(s.Previous, run.Previous))
	if err != nil {
		return err
	}

	live, err := r.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	if err != nil {
		return err
	}

	writes, deletes := plan.Inverse(run, s, live, earlier.Objects)
	_, err = earlier.Write(ctx, write.ClusterActor(write.UndoManager(h)), writes, deletes)
	return err
}
