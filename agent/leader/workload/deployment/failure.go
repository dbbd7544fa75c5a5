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
	if f.pull != nil {
		out := workload.NewPullFailure(f.pull, e.now)
		if f.timedOut {
			out.Message = timeoutMsg + ": " + out.Message
		}
		return out, nil
	}
	if f.pod == nil {
		return &object.RevisionFailure{Time: controller.Stamp(e.now), Reason: object.ReasonProgressDeadline, Message: timeoutMsg}, nil
	}
	out, err := workload.NewFailure(e.Store, f.pod, e.now)
	if err == nil && f.timedOut {
		out.Message = timeoutMsg + ": " + out.Message
	}
	return out, err
}
