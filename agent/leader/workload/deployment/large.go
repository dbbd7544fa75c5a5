package deployment

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
)

// isLarge reports whether the template is too large for a normal step. One step can write the
// template up to seven times. If seven copies do not fit into a transaction, the step is split into
// parts that each write the template at most three times.

func (e *rollout) isLarge() bool { return controller.SpareBytes(e.largestObject()) == 0 }

// splitLargeStep limits the step of a large Deployment so that it either changes Revisions or makes
// one kind of change to Pods. Removals come first, because new Pods may be waiting for the capacity
// that the removals free.
func (e *rollout) splitLargeStep() {
	if !e.isLarge() {
		return
	}
	s := &e.step
	planned := s.create + s.restore + len(s.remove)
	switch {
	case e.current == nil && !e.lacksConfig(), slices.ContainsFunc(e.revisions, e.healthChanges):
		s.create = 0
		s.restore = 0
		s.remove = nil
	case len(s.remove) > 0:
		s.create = 0
		s.restore = 0
	case s.restore > 0:
		s.create = 0
	}
	if s.create+s.restore+len(s.remove) < planned {
		e.out.RequeueAfter = time.Nanosecond
	}
}

func (e *rollout) healthChanges(rev *revision) bool {
	return e.healthOf(rev) != revisionHealth{rev.status.Healthy, rev.status.Failure, rev.status.Failed}
}

// deferCounts reports whether a Revision update that only changes the Pod counts must wait for a
// later step. If so, it schedules that step.
func (e *rollout) deferCounts() bool {
	if !e.isLarge() || controller.Bytes(e.out.Ops) == 0 && len(e.health) == 0 && !e.changed {
		return false
	}
	if delay := countsInterval(0); e.out.RequeueAfter == 0 || delay < e.out.RequeueAfter {
		e.out.RequeueAfter = delay
	}
	return true
}
