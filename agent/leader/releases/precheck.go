package releases

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object/release"
)

// checkBeginning returns the state to store instead of next. That is next itself, unless it begins a
// step that stops Pods or writes files ahead of objects that the submitter can no longer write.
func (r *runner) checkBeginning(ctx context.Context, h *history.Copy, next *release.Run) (*release.Run, error) {
	preparing := next.In(release.StepPreparing)
	disrupts := slices.ContainsFunc(preparing, func(s *release.Step) bool {
		return h.Run.Step(s.Service).In(release.StepPending) && len(s.Stops)+len(s.Files) > 0
	})
	if !disrupts {
		return next, nil
	}

	err := r.trySteps(ctx, h, preparing)
	if err == nil || write.IsTransient(ctx, err) {
		return next, err
	}

	halted := h.Run.Clone()
	halted.HaltFor(write.ProblemOf(err))
	return halted, nil
}

// trySteps checks the submitter's credential and, for an apply, does a dry run of the steps.
func (r *runner) trySteps(ctx context.Context, h *history.Copy, steps []*release.Step) error {
	user, err := r.writer.ActAs(ctx, h.Run.Submitter, write.UndoManager(h))
	if err != nil {
		return err
	}

	src, err := r.sourceOf(ctx, h, user)
	apply, isApply := src.(*write.Submitted)
	if !isApply {
		return err
	}

	var writes, deletes []release.Change
	for _, s := range steps {
		writes = append(writes, s.Writes...)
		deletes = slices.Concat(deletes, s.Stops, s.Deletes)
	}
	deletes = slices.DeleteFunc(deletes, func(change release.Change) bool { return plan.HasChange(writes, change.Ref) })

	return apply.DryRun(ctx, user, writes, deletes)
}
