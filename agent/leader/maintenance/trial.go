package maintenance

import (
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

// awaitsTrial reports whether the next node must wait for a trial. That time does not count toward the
// operation's timeout, because a trial has deadlines of its own.
func (s *step) awaitsTrial() bool {
	if s.o.Trial == "" {
		return false
	}

	s.Timers.waiting = s.o.Now
	s.Timers.clear = time.Time{}
	s.wait(s.o.Trial)
	return true
}
