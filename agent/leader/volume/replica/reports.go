package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Placed records which volumes a node has on its disk. It returns the current generation of each
// such volume that another node now owns, or that is now mirrored.
func (c *Controller) Placed(node string, places reports.Places) map[string]int64 {
	return c.receiver.Placed(node, places)
}

// ReportMirrors records the copies on a node's disk. It returns what the node should remove.
func (c *Controller) ReportMirrors(node string, disk storage.MirrorReport) storage.MirrorCleanup {
	return c.receiver.ReportMirrors(node, disk)
}

// Report records a node's reports on the replicas of its volumes in one transaction, and returns
// once that is committed.
func (c *Controller) Report(ctx context.Context, node string, batch []reports.Report) error {
	attempt := func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.commitReports(ctx, node, batch)
	}
	if err := c.term.Step(ctx, controller.Everything, attempt); err != nil {
		return err
	}

	c.queue.Add(controller.Everything) // a move may be able to advance
	return nil
}

func (c *Controller) commitReports(ctx context.Context, node string, batch []reports.Report) error {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	p := c.newPass()
	volumes := map[string]*model.Volume{} // several reports may be about one volume
	var accepted []reports.Report
	for _, report := range batch {
		v := volumes[report.Volume]
		if v == nil {
			v, err = c.volumes.FindVolume(report.Volume)
			if err != nil {
				return err
			}
			if v == nil {
				continue // deleted in the meantime
			}
			volumes[report.Volume] = v
		}

		if !acceptsReport(v, node, report) {
			continue
		}
		replica := v.ReplicaOn(report.Node)
		if replica == nil {
			continue // the replica is no longer needed
		}
		p.applyReport(v, replica, report)
		accepted = append(accepted, report)
	}

	for _, v := range volumes {
		if err := p.txn.PutVolume(v); err != nil {
			return err
		}
	}
	if err := p.txn.Commit(ctx); err != nil {
		return err
	}

	c.reports.SetReplicas(accepted)
	return nil
}

// acceptsReport reports whether a report is from the volume's current owner and generation. No
// other report may complete a move.
func acceptsReport(v *model.Volume, sender string, report reports.Report) bool {
	return v.ID() == report.Volume &&
		v.Owner() == sender &&
		v.Ownership.Generation == report.Generation
}

// applyReport updates a replica from a report.
func (p *pass) applyReport(v *model.Volume, replica *storage.VolumeReplica, report reports.Report) {
	if !report.At.IsZero() {
		if !model.IsComplete(*replica) {
			p.txn.Event(v, corev1.EventTypeNormal, "CopyMade", "node "+report.Node+" has a complete replica")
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
		replica.Since = p.view.Now.UTC().Truncate(time.Second)
	}
	if report.Problem != "" && report.Problem != replica.Problem {
		p.txn.Event(v, corev1.EventTypeWarning, "CopyFailed",
			"cannot replicate to node "+report.Node+": "+report.Problem)
	}
	replica.Problem = report.Problem
	replica.Full = report.Full

	previous, _ := p.view.Reports.Replica(report.Volume, report.Node)
	if report.Warning != "" && report.Warning != previous.Warning {
		p.txn.Event(v, corev1.EventTypeWarning, "ReplicaIncomplete",
			"the replica on node "+report.Node+" is incomplete: "+report.Warning)
	}
}

// ProposeMirror applies the proposal of a mirrored volume's primary, and returns the current
// record. Flushes may be waiting for it, so it does not wait for the other controllers.
func (c *Controller) ProposeMirror(
	ctx context.Context,
	node, id string,
	proposal mirrorstate.Proposal,
) (mirrorstate.Record, error) {
	var record mirrorstate.Record
	attempt := func(ctx context.Context, _ state.Key) (time.Duration, error) {
		var err error
		record, err = c.commitProposal(ctx, node, id, proposal)
		return 0, err
	}
	if err := c.term.Step(ctx, controller.Everything, attempt); err != nil {
		return mirrorstate.Record{}, err
	}
	return record, nil
}

func (c *Controller) commitProposal(
	ctx context.Context,
	node, id string,
	proposal mirrorstate.Proposal,
) (mirrorstate.Record, error) {
	v, err := c.volumes.FindVolume(id)
	if err != nil || v == nil || v.ID() != id || !c.volumes.Confirmed(v) {
		unconfirmed := fmt.Errorf("volume %s has no confirmed mirror record", id)
		return mirrorstate.Record{}, errors.Join(err, unconfirmed)
	}

	before := v.State.Mirror.Record
	record, err := before.Accept(node, proposal)
	if errors.Is(err, mirrorstate.ErrConflict) {
		return record, nil // the node learns of the conflict from the record
	}
	if err != nil {
		return mirrorstate.Record{}, err
	}

	v.State.Mirror.Set(record, c.term.Now())
	ops, err := object.PutVolumeState(c.term.Store, v.PV, v.State)
	if err != nil {
		return mirrorstate.Record{}, err
	}
	if _, err := c.term.Commit(ctx, ops); err != nil {
		return mirrorstate.Record{}, err
	}

	c.announceSyncChanges(v, before, record)
	return record, nil
}

// announceSyncChanges records an event for each mirror that has fallen out of date or caught up.
func (c *Controller) announceSyncChanges(v *model.Volume, before, after mirrorstate.Record) {
	for _, member := range after.Members {
		wasInSync := before.Member(member.Image).InSync
		switch {
		case wasInSync && !member.InSync && member.Image != before.Lost:
			text := "the mirror on " + member.Node + " is out of date; writes continue without it"
			c.term.Events.Add(controller.NewEvent(v.Subject(), corev1.EventTypeWarning, "MirrorLost", text))
		case !wasInSync && member.InSync:
			text := "the mirror on " + member.Node + " is in sync"
			c.term.Events.Add(controller.NewEvent(v.Subject(), corev1.EventTypeNormal, "MirrorInSync", text))
		}
	}
}

// MirrorCopy returns a node's latest report in this term on its copy of a volume.
func (c *Controller) MirrorCopy(node, id string) (storage.MirrorCopy, bool) {
	return c.reports.MirrorCopy(node, id)
}
