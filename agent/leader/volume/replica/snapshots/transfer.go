package snapshots

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A primary exchanges snapshots with its mirrors in sync without any request. The leader only keeps
// the copies that such a transfer needs.

const (
	// snapshotTransferTimeout limits how long a copy is kept only for its snapshots.
	snapshotTransferTimeout = 24 * time.Hour
	// snapshotTransferGrace is how long a primary may take to report that a transfer is due.
	snapshotTransferGrace = 30 * time.Second
)

// An idleTransfer records since when a volume's copies have differed without a transfer.
type idleTransfer struct {
	since time.Time
	state string // of the record and the snapshots; any change may make a transfer possible
}

// trackTransfer updates a volume's TransferUntil.
func (m *Manager) trackTransfer(v *model.Volume) {
	mirror := v.State.Mirror
	switch {
	case !m.expectsTransfer(v):
		mirror.TransferUntil = time.Time{}
	case mirror.TransferUntil.IsZero():
		mirror.TransferUntil = m.View.Stamp().Add(snapshotTransferTimeout)
	}
}

// expectsTransfer reports whether a copy lacks a snapshot that it may yet receive.
func (m *Manager) expectsTransfer(v *model.Volume) bool {
	missing := missingSnapshots(v)
	if missing == 0 {
		delete(m.Memory.idleTransfers, v.ID())
		return false
	}

	catchesUp := func(replica storage.VolumeReplica) bool {
		return m.View.InCluster(replica.Node) && m.Placement.Healthy(v, replica) && !model.IsComplete(replica)
	}
	primary, serving := m.View.ServingReport(v)
	if !serving || primary.Transferring || slices.ContainsFunc(v.Replicas, catchesUp) {
		delete(m.Memory.idleTransfers, v.ID())
		return true
	}

	state := fmt.Sprint(v.State.Mirror.Revision, missing)
	if m.Memory.idleTransfers[v.ID()].state != state {
		m.Memory.idleTransfers[v.ID()] = idleTransfer{since: m.View.Now, state: state}
	}
	remaining := snapshotTransferGrace - m.View.Now.Sub(m.Memory.idleTransfers[v.ID()].since)
	if remaining > 0 {
		m.Txn.RequeueAfter(remaining)
	}
	return remaining > 0
}

// missingSnapshots returns the sum of the snapshots that each copy of a volume lacks.
func missingSnapshots(v *model.Volume) (count int) {
	for _, snapshot := range v.State.Mirror.Snapshots {
		if snapshot.FollowsVolume() {
			count += len(v.State.Mirror.Members) - len(snapshot.Nodes)
		}
	}
	return count
}

// mayReappear reports whether a copy may yet report a deleted snapshot, because a transfer has raced
// with the deletion.
func (m *Manager) mayReappear(v *model.Volume, snapshot *storage.Snapshot) bool {
	mirror := v.State.Mirror
	return slices.ContainsFunc(mirror.Members, func(member mirrorstate.Member) bool {
		// StaleSince is rounded down to a second.
		couldReceive := member.InSync || mirror.StaleSince[member.Node].Add(time.Second).After(snapshot.At)
		report, _ := m.View.Reports.Member(v, member)
		current := m.View.IsReady(member.Node) && report.Snapshots.Known
		return report.Transferring || (couldReceive && !current)
	})
}
