package replica

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Report is a volume owner's report on one of its replicas.
type Report struct {
	Volume     string // volume ID
	Generation int64  // generation of the owner's data
	Node       string // node that keeps the replica

	// At is when the last complete replica was taken. It is zero if there is no complete replica or
	// the replica has not changed.
	At           time.Time
	Bytes, Files int64

	Problem string // why the replica could not be updated
	Full    bool   // the problem is that the replica's disk lacks space
	Warning string // metadata that the replica lacks, although it is usable

	// Sent is the size of the last transfer in bytes. If it is small, the next transfer will be
	// quick.
	Sent int64
	// Stopped is set if the replica is final: it was taken while the move was Stopping and no
	// container used the volume, so no newer data will follow.
	Stopped bool
	Move    time.Time // VolumeMove.Since of the move that the replica was taken for
}

// Report records a node's reports on the replicas of its volumes in one transaction, and returns
// once that is committed.
func (c *Controller) Report(ctx context.Context, node string, reports []Report) error {
	attempt := func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.commitReports(ctx, node, reports)
	}
	if err := c.term.Step(ctx, controller.Everything, attempt); err != nil {
		return err
	}

	c.queue.Add(controller.Everything) // a move may be able to advance
	return nil
}

func (c *Controller) commitReports(ctx context.Context, node string, reports []Report) error {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	p := c.newPass()
	volumes := map[string]*volume{} // several reports may be about one volume
	var accepted []Report
	for _, report := range reports {
		v := volumes[report.Volume]
		if v == nil {
			v, err = c.findVolume(report.Volume)
			if err != nil {
				return err
			}
			if v == nil {
				continue // deleted in the meantime
			}
			volumes[report.Volume] = v
		}

		if !v.acceptsReport(node, report) {
			continue
		}
		replica := v.replicaOn(report.Node)
		if replica == nil {
			continue // the replica is no longer needed
		}
		p.applyReport(v, replica, report)
		accepted = append(accepted, report)
	}

	for _, v := range volumes {
		if err := p.putVolume(v); err != nil {
			return err
		}
	}
	if err := p.commit(ctx); err != nil {
		return err
	}

	c.reports.setReplicas(accepted)
	return nil
}

// acceptsReport reports whether a report is from the volume's current owner and generation. No
// other report may complete a move.
func (v *volume) acceptsReport(sender string, report Report) bool {
	return v.id() == report.Volume &&
		v.owner() == sender &&
		v.ownership.Generation == report.Generation
}

// applyReport updates a replica from a report.
func (p *pass) applyReport(v *volume, replica *storage.VolumeReplica, report Report) {
	if !report.At.IsZero() {
		if !isComplete(*replica) {
			p.event(v, corev1.EventTypeNormal, "CopyMade", "node "+report.Node+" has a complete replica")
		}
		replica.At = report.At.UTC().Truncate(time.Millisecond)
		replica.Bytes = report.Bytes
		replica.Files = report.Files
		replica.Lost = false
	}

	switch {
	case report.Problem == "":
		replica.Since = time.Time{}
	case replica.Problem == "":
		replica.Since = p.now.UTC().Truncate(time.Second)
	}
	if report.Problem != "" && report.Problem != replica.Problem {
		p.event(v, corev1.EventTypeWarning, "CopyFailed",
			"cannot replicate to node "+report.Node+": "+report.Problem)
	}
	replica.Problem = report.Problem
	replica.Full = report.Full

	previous, _ := p.reports.replica(report.Volume, report.Node)
	if report.Warning != "" && report.Warning != previous.Warning {
		p.event(v, corev1.EventTypeWarning, "ReplicaIncomplete",
			"the replica on node "+report.Node+" is incomplete: "+report.Warning)
	}
}
