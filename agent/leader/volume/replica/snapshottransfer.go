package replica

import (
	"fmt"
	"slices"
	"time"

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
func (p *pass) trackTransfer(v *volume) {
	mirror := v.state.Mirror
	switch {
	case !p.expectsTransfer(v):
		mirror.TransferUntil = time.Time{}
	case mirror.TransferUntil.IsZero():
		mirror.TransferUntil = p.stamp().Add(snapshotTransferTimeout)
	}
}

// expectsTransfer reports whether a copy lacks a snapshot that it may yet receive.
func (p *pass) expectsTransfer(v *volume) bool {
	missing := v.missingSnapshots()
	if missing == 0 {
		delete(p.memory.idleTransfers, v.id())
		return false
	}

	catchesUp := func(replica storage.VolumeReplica) bool {
		return p.inCluster(replica.Node) && p.healthy(v, replica) && !isComplete(replica)
	}
	primary, serving := p.servingReport(v)
	if !serving || primary.Transferring || slices.ContainsFunc(v.replicas, catchesUp) {
		delete(p.memory.idleTransfers, v.id())
		return true
	}

	state := fmt.Sprint(v.state.Mirror.Revision, missing)
	if p.memory.idleTransfers[v.id()].state != state {
		p.memory.idleTransfers[v.id()] = idleTransfer{since: p.now, state: state}
	}
	remaining := snapshotTransferGrace - p.now.Sub(p.memory.idleTransfers[v.id()].since)
	if remaining > 0 {
		p.requeueAfter(remaining)
	}
	return remaining > 0
}

// missingSnapshots returns the sum of the snapshots that each copy of a volume lacks.
func (v *volume) missingSnapshots() (count int) {
	for _, snapshot := range v.state.Mirror.Snapshots {
		if snapshot.FollowsVolume() {
			count += len(v.state.Mirror.Members) - len(snapshot.Nodes)
		}
	}
	return count
}

// keepSnapshotSources adds to keep the mirrors with a snapshot that would otherwise be lost, for as
// long as a transfer can save it.
func (p *pass) keepSnapshotSources(v *volume, keep map[string]bool) {
	mirror := v.state.Mirror
	if !v.ownership.Mirrored || mirror == nil || !mirror.AwaitsTransfer(p.now) {
		return
	}

	stays := func(node string) bool { return keep[node] || node == v.owner() }
	for _, snapshot := range mirror.Snapshots {
		if !snapshot.FollowsVolume() || slices.ContainsFunc(snapshot.Nodes, stays) {
			continue
		}
		for _, replica := range v.replicas {
			live := p.isReady(replica.Node) || p.healthy(v, replica)
			if live && slices.Contains(snapshot.Nodes, replica.Node) {
				keep[replica.Node] = true
			}
		}
	}
}

// mayReappear reports whether a copy may yet report a deleted snapshot, because a transfer has raced
// with the deletion.
func (p *pass) mayReappear(v *volume, snapshot *storage.Snapshot) bool {
	mirror := v.state.Mirror
	return slices.ContainsFunc(mirror.Members, func(member mirrorstate.Member) bool {
		// StaleSince is rounded down to a second.
		couldReceive := member.InSync || mirror.StaleSince[member.Node].Add(time.Second).After(snapshot.At)
		report, _ := p.reports.member(v, member)
		current := p.isReady(member.Node) && report.Snapshots.Known
		return report.Transferring || (couldReceive && !current)
	})
}

// fitsSnapshots reports whether a node has room for the copies of a group that it lacks, including
// their snapshots. It is true if those have no snapshots.
func (p *pass) fitsSnapshots(g *group, n *node) bool {
	var data, snapshots int64
	for _, v := range g.volumes {
		if !v.ownership.Mirrored || v.state.Mirror == nil || v.hasCopyOn(n.name) {
			continue
		}

		var largest int64
		for _, member := range v.state.Mirror.Members {
			report, _ := p.reports.member(v, member)
			largest = max(largest, report.Snapshots.Bytes())
		}
		snapshots += largest
		data += max(0, v.reservation()-v.covered[n.name])
	}
	// A node accepts a snapshot only if as much again stays free.
	return snapshots == 0 || data+2*snapshots+minRoom <= n.freeForReplicas()
}
