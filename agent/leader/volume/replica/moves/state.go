package moves

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
)

const (
	// finalSyncBytes decides when a move stops the Pods for the final transfer: the previous
	// transfer must have been no larger than this. This amount takes about a second at 1 Gbit/s.
	finalSyncBytes = 64 << 20
	// convergeTimeout is the time after which a move proceeds even though every transfer exceeds
	// finalSyncBytes. This happens if the Pods write too fast for the backlog to shrink.
	convergeTimeout = 10 * time.Minute
)

// A moveState is the input for deciding the next step of a move.
type moveState struct {
	// A node is lost if it has been declared lost, or is not in the cluster.
	sourceLost bool
	targetLost bool
	stuckDisk  string // disk problem that blocks transfers from the source; see core.StuckDisk

	requested bool // the move is still requested
	stopping  bool // the Pods have been asked to stop
	pods      int  // number of Pods in the store that are bound to the owner

	transfers []transfer // one for each volume that moves
}

// A transfer is the progress of one volume in a move.
type transfer struct {
	since   time.Time             // when its move was requested
	replica storage.VolumeReplica // on the target node, or the zero value
	report  reports.Report        // latest in this term, or the zero value
	empty   bool                  // no container has been started with the volume
}

// A moveAction is the next step of a move.
type moveAction int

const (
	actionWait   moveAction = iota
	actionStop              // stop the Pods, since little is left to send
	actionFinish            // the new owner has all data
	actionAbort             // leave the data where it is
)

// next returns the next step of a move, with a reason if it is actionAbort.
func (s *moveState) next(now time.Time) (action moveAction, why string) {
	switch {
	case s.sourceLost:
		return actionAbort, "the source node is lost"
	case s.targetLost:
		return actionAbort, "the target node is lost"
	case !s.requested && !s.stopping:
		return actionAbort, "the node is no longer being drained"
	case s.stopping && s.pods > 0:
		return actionWait, ""
	}

	for _, t := range s.transfers {
		if t.replica.Problem != "" && now.Sub(t.replica.Since) > model.TransferFailureTimeout {
			return actionAbort, "replication is failing: " + t.replica.Problem
		}
	}

	if s.stopping {
		for _, t := range s.transfers {
			if !t.complete() {
				return actionWait, ""
			}
		}
		return actionFinish, ""
	}

	for _, t := range s.transfers {
		if !t.nearlyComplete(now) {
			return actionWait, ""
		}
	}
	if s.stuckDisk != "" {
		return actionWait, "" // keep the Pods running: their last writes could not be sent
	}
	return actionStop, ""
}

// complete reports whether the new owner has everything that the last Pod wrote.
func (t *transfer) complete() bool {
	final := t.report.Stopped && t.report.Move.Equal(t.since)
	hasData := !t.report.At.IsZero() || t.empty
	return final && hasData
}

// nearlyComplete reports whether so little is left to send that the Pods can stop.
func (t *transfer) nearlyComplete(now time.Time) bool {
	if t.empty {
		return true
	}

	succeeded := !t.report.At.IsZero() && t.report.Problem == ""
	if !succeeded || !t.report.Move.Equal(t.since) {
		return false
	}
	return t.report.Sent <= finalSyncBytes || now.Sub(t.since) > convergeTimeout
}

// moveState describes the move of a group. All volumes must be at the same stage of that move.
func (m *Mover) moveState(g *model.Group, requested bool) *moveState {
	first := g.Volumes[0]
	source := first.Owner()
	target := first.Move.To

	s := &moveState{
		sourceLost: !m.View.InCluster(source) || m.View.IsLost(source),
		targetLost: !m.View.InCluster(target) || m.View.IsLost(target),
		stuckDisk:  m.View.StuckDisk(first),
		requested:  requested,
		stopping:   first.Move.Stopping,
		pods:       len(g.LocalPods()),
	}
	for _, v := range g.Volumes {
		s.transfers = append(s.transfers, m.transferOf(v))
	}
	return s
}

func (m *Mover) transferOf(v *model.Volume) transfer {
	t := transfer{since: v.Move.Since}
	if replica := v.ReplicaOn(v.Move.To); replica != nil {
		t.replica = *replica
	}

	if v.Ownership.Mirrored {
		t.report = m.mirrorTransferReport(v, t.replica)
		return t
	}

	t.empty = v.Ownership.New
	report, reported := m.View.Reports.Replica(v.ID(), v.Move.To)
	if reported && report.Generation == v.Ownership.Generation {
		t.report = report
	}
	return t
}

// mirrorTransferReport describes the target of a mirrored volume's move as if it were a replica.
// The target needs no final transfer, only the primary's confirmation that it has flushed
// everything.
func (m *Mover) mirrorTransferReport(v *model.Volume, target storage.VolumeReplica) reports.Report {
	if !model.IsComplete(target) {
		return reports.Report{}
	}

	primary, _ := m.View.Reports.Primary(v)
	released := primary.Released.Equal(v.Move.Since) && primary.Epoch == v.State.Mirror.Epoch
	return reports.Report{At: target.At, Move: v.Move.Since, Stopped: released}
}
