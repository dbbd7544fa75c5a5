package releases

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object/release"
)

// The workloads of a held project may be older than its data. Its apply is therefore always a release, and has
// no way back: no trial, no rollback, and no snapshot that an undo could pair with those workloads.

// refuseHeld returns the error for anything but an apply that would start a held project.
func refuseHeld(h *release.History) error {
	if h.Hold == nil {
		return nil
	}
	return history.Refuse(release.ApplyAdvice(h.Namespace), "%s is held, because it may be older than its data", h.Subject())
}

// takeOverData prepares a step whose objects have been written, and whose service is still held.
func (r *runner) takeOverData(ctx context.Context, h *history.Copy, user write.Actor, s *release.Step) error {
	if s.Service == "" || !h.Hold.Keeps(s.Service) {
		return nil
	}
	if !plan.IsLongRunning(s) {
		return r.writer.DeleteScheduledJobs(ctx, h, user) // they have the earlier template
	}
	return r.writer.TakeOverData(ctx, observe.KeyOf(h.Namespace, s.Workload))
}
