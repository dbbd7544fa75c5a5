package maintenance

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/cluster"
)

// The trial of a release waits for the node in progress, and the next node waits for the trial.

// NodeInProgress returns the node that an operation is working on, or "". op may be nil.
func NodeInProgress(op *cluster.Operation) string {
	if op == nil || !slices.Contains([]cluster.OperationPhase{cluster.PhaseRunning, cluster.PhaseAborting}, op.Status.Phase) {
		return ""
	}

	busy := []cluster.NodeState{cluster.NodeDraining, cluster.NodeInstructed, cluster.NodeReverting}
	for _, n := range op.Status.Nodes {
		if slices.Contains(busy, n.State) {
			return n.Name
		}
	}
	return ""
}

// maxTrialWait is how long the next node waits for trials. A trial whose node or leader then restarts is
// undone, and blames no image.
const maxTrialWait = 45 * time.Minute

// awaitsTrial reports whether the next node must wait for a trial. That time does not count toward the
// operation's timeout.
func (s *step) awaitsTrial() bool {
	if s.o.Trial == "" {
		return false
	}
	if s.Timers.trial.IsZero() {
		s.Timers.trial = s.o.Now
	}
	if s.o.Now.Sub(s.Timers.trial) >= maxTrialWait {
		return false
	}

	s.Timers.waiting = s.o.Now
	s.Timers.clear = time.Time{}
	s.wait(fmt.Sprintf("%s; waiting for up to %.0f minutes", s.o.Trial, maxTrialWait.Minutes()))
	return true
}
