package deployment

import (
	"fmt"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
)

// newFailure returns a record of why the current revision failed.
func (e *rollout) newFailure(f *rolloutFailure) (*object.RevisionFailure, error) {
	timeoutMsg := fmt.Sprintf("no progress for %s", e.progressDeadline())
	if f.pod == nil {
		return &object.RevisionFailure{Time: controller.Stamp(e.now), Reason: object.ReasonProgressDeadline, Message: timeoutMsg}, nil
	}
	out, err := workload.NewFailure(e.Store, f.pod, e.now)
	if err == nil && f.timedOut {
		out.Message = timeoutMsg + ": " + out.Message
	}
	return out, err
}

// describeFailure returns a one-line description of a revision's failure.
func describeFailure(f *object.RevisionFailure) string {
	if f == nil {
		return "the reason is no longer known"
	}
	if f.Pod == "" {
		return f.Message
	}
	return "pod " + f.Pod + ", " + f.Message
}
