package replica

import (
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

const (
	// finalSyncBytes decides when a move stops the Pods for the final transfer: the previous
	// transfer must have been no larger than this. This amount takes about a second at 1 Gbit/s.
	finalSyncBytes = 64 << 20
	// convergeTimeout is the time after which a move proceeds even though every transfer exceeds
	// finalSyncBytes. This happens if the Pods write too fast for the backlog to shrink.
	convergeTimeout = 10 * time.Minute
	// transferFailureTimeout is how long transfers may keep failing before a move is aborted.
	transferFailureTimeout = 30 * time.Second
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
	report  Report                // latest in this term, or the zero value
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
		if t.replica.Problem != "" && now.Sub(t.replica.Since) > transferFailureTimeout {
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
func (p *pass) moveState(g *group, requested bool) *moveState {
	first := g.volumes[0]
	source := first.owner()
	target := first.move.To

	s := &moveState{
		sourceLost: !p.inCluster(source) || p.isLost(source),
		targetLost: !p.inCluster(target) || p.isLost(target),
		stuckDisk:  p.stuckDisk(first),
		requested:  requested,
		stopping:   first.move.Stopping,
		pods:       len(g.localPods()),
	}
	for _, v := range g.volumes {
		s.transfers = append(s.transfers, p.transferOf(v))
	}
	return s
}

func (p *pass) transferOf(v *volume) transfer {
	t := transfer{since: v.move.Since}
	if replica := v.replicaOn(v.move.To); replica != nil {
		t.replica = *replica
	}

	if v.ownership.Mirrored {
		t.report = p.mirrorTransferReport(v, t.replica)
		return t
	}

	t.empty = v.ownership.New
	report, reported := p.reports.replica(v.id(), v.move.To)
	if reported && report.Generation == v.ownership.Generation {
		t.report = report
	}
	return t
}

// mirrorTransferReport describes the target of a mirrored volume's move as if it were a replica.
// The target needs no final transfer, only the primary's confirmation that it has flushed
// everything.
func (p *pass) mirrorTransferReport(v *volume, target storage.VolumeReplica) Report {
	if !isComplete(target) {
		return Report{}
	}

	primary, _ := p.reports.primary(v)
	released := primary.Released.Equal(v.move.Since) && primary.Epoch == v.state.Mirror.Epoch
	return Report{At: target.At, Move: v.move.Since, Stopped: released}
}
