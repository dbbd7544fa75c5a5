package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// keepOrphans is how long a node keeps a mirror of a volume that was deleted while the node was
// down. A primary's copy is never removed for that reason, like a directory.
const keepOrphans = 24 * time.Hour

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
	v, err := c.findVolume(id)
	if err != nil || v == nil || v.id() != id || !c.confirmed(v) {
		unconfirmed := fmt.Errorf("volume %s has no confirmed mirror record", id)
		return mirrorstate.Record{}, errors.Join(err, unconfirmed)
	}

	before := v.state.Mirror.Record
	record, err := before.Accept(node, proposal)
	if errors.Is(err, mirrorstate.ErrConflict) {
		return record, nil // the node learns of the conflict from the record
	}
	if err != nil {
		return mirrorstate.Record{}, err
	}

	v.state.Mirror.Set(record, c.term.Now())
	ops, err := object.PutVolumeState(c.term.Store, c.term.Format(), v.pv, v.state)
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
func (c *Controller) announceSyncChanges(v *volume, before, after mirrorstate.Record) {
	for _, member := range after.Members {
		wasInSync := before.Member(member.Image).InSync
		switch {
		case wasInSync && !member.InSync && member.Image != before.Lost:
			text := "the mirror on " + member.Node + " is out of date; writes continue without it"
			c.term.Events.Add(controller.NewEvent(v.subject(), corev1.EventTypeWarning, "MirrorLost", text))
		case !wasInSync && member.InSync:
			text := "the mirror on " + member.Node + " is in sync"
			c.term.Events.Add(controller.NewEvent(v.subject(), corev1.EventTypeNormal, "MirrorInSync", text))
		}
	}
}

// MirrorCopy returns a node's latest report in this term on its copy of a volume.
func (c *Controller) MirrorCopy(node, id string) (storage.MirrorCopy, bool) {
	return c.reports.mirrorCopy(node, id)
}

// ReportMirrors records the copies on a node's disk. It returns what the node should remove.
func (c *Controller) ReportMirrors(node string, disk storage.MirrorReport) storage.MirrorCleanup {
	c.reports.mu.Lock()
	oldOrphans := c.reports.orphans[node]
	oldKept := c.reports.kept[node]
	c.reports.mu.Unlock()

	// Most reports repeat the previous one, and decoding each volume again would dominate an idle leader.
	reports := make(map[string]storage.MirrorCopy, len(disk.Copies))
	kept := make(map[string]cleanupBasis, len(disk.Copies))
	var changed []storage.MirrorCopy
	for _, report := range disk.Copies {
		id := report.Volume
		reports[id] = report

		basis, complete := c.cleanupBasisOf(report)
		if complete {
			kept[id] = basis
		}
		if !complete || basis != oldKept[id] {
			changed = append(changed, report)
		}
	}

	cleanup := storage.MirrorCleanup{Snapshots: c.unneededSnapshots(node, disk, changed)}
	orphans := map[string]time.Time{}
	for _, report := range changed {
		id := report.Volume
		row, exists := c.term.Store.Get(volumeKey(id))
		if !exists && c.mayExpire(report) {
			orphans[id] = cmp.Or(oldOrphans[id], time.Now())
		}

		orphanSince, orphan := orphans[id]
		expired := orphan && time.Since(orphanSince) > keepOrphans
		if expired || (exists && c.excludes(row, node, report.Record)) {
			cleanup.Unneeded = append(cleanup.Unneeded, id)
			if c.diverged(report) {
				cleanup.Diverged = append(cleanup.Diverged, id)
			}
		}
	}

	maps.DeleteFunc(kept, func(id string, _ cleanupBasis) bool {
		return len(cleanup.Snapshots[id]) > 0 || slices.Contains(cleanup.Unneeded, id)
	})

	retired := map[string][]storage.RetiredCopy{}
	for _, former := range disk.Retired {
		retired[former.Volume] = append(retired[former.Volume], former)
	}

	c.reports.mu.Lock()
	oldReports := c.reports.mirrors[node]
	oldRetired := c.reports.retired[node]
	c.reports.mirrors[node] = reports
	c.reports.retired[node] = retired
	c.reports.orphans[node] = orphans
	c.reports.kept[node] = kept
	c.reports.mu.Unlock()

	c.announceDamage(node, oldReports, reports)
	if !maps.EqualFunc(oldReports, reports, sameForPlanning) || !maps.EqualFunc(oldRetired, retired, slices.Equal) {
		c.queue.Add(controller.Everything)
	}
	return cleanup
}

// A cleanupBasis has everything that decides whether a node should remove a copy or its snapshots.
type cleanupBasis struct {
	generation    uint64 // of the cluster
	volumeVersion uint64 // of the PersistentVolume's row
	stateVersion  uint64 // of the VolumeState's row; 0 if there is none

	// These fields are from the copy.
	recordGeneration uint64
	recordRevision   uint64
	snapshots        string // IDs
}

// cleanupBasisOf returns the basis of a copy. complete is false if the decision also depends on the time
// or on other volumes. It must be called before the rows are read for that decision.
func (c *Controller) cleanupBasisOf(report storage.MirrorCopy) (basis cleanupBasis, complete bool) {
	row, exists := c.term.Store.Get(volumeKey(report.Volume))
	if _, resyncing := report.Snapshots.Resync(); resyncing || !exists {
		return cleanupBasis{}, false
	}

	var snapshots []string
	for _, snapshot := range report.Snapshots.List {
		snapshots = append(snapshots, snapshot.ID)
	}
	basis = cleanupBasis{
		generation:       c.generation(),
		volumeVersion:    row.Version,
		recordGeneration: report.Record.Generation,
		recordRevision:   report.Record.Revision,
		snapshots:        strings.Join(snapshots, " "),
	}
	if stateRow, exists := c.term.Store.Get(state.Key{Kind: object.KindVolumeState, Name: report.Volume}); exists {
		basis.stateVersion = stateRow.Version
	}
	return basis, true
}

// diverged reports whether a copy may have writes that a forced failover has lost.
func (c *Controller) diverged(report storage.MirrorCopy) bool {
	v := c.findConfirmed(report.Volume)
	return v != nil && storage.Diverged(report.Record, v.state.Mirror.Record, v.state.Mirror.ForcedEpoch)
}

// mayExpire reports whether a copy without a PersistentVolume is removed after keepOrphans. A copy
// from before a recovery is not, because the store may have forgotten its volume.
func (c *Controller) mayExpire(report storage.MirrorCopy) bool {
	isPrimary := report.Image == report.Record.Primary
	return !isPrimary && report.Record.Generation >= c.generation()
}

// excludes reports whether a volume no longer has the copy on a node that has stored the record.
func (c *Controller) excludes(row *state.Row, node string, record mirrorstate.Record) bool {
	v, err := c.readVolume(row)
	if err != nil || v == nil || v.id() != v.pv.Name {
		return false
	}

	if mirror := v.state.Mirror; mirror != nil {
		return c.confirmed(v) && !hasMemberOn(mirror.Record, node) && mirror.After(record)
	}

	// The copy may be left over from a conversion. It is unneeded only if the directory has the data.
	former := v.state.FormerMirror
	if former == nil || v.ownership.Mirrored || v.state.Missing() {
		return false
	}
	return former.Generation >= c.generation() && !record.After(*former)
}

// sameForPlanning compares two reports without their counters.
func sameForPlanning(a, b storage.MirrorCopy) bool {
	sameProblem := func(a, b mirrorstate.Mirror) bool { return a.Problem == b.Problem }
	return a.Image == b.Image &&
		a.Record.Revision == b.Record.Revision &&
		a.Epoch == b.Epoch &&
		a.Blank == b.Blank &&
		a.Restored == b.Restored &&
		a.Failed == b.Failed &&
		a.Full == b.Full &&
		a.Exhausted == b.Exhausted &&
		a.ResyncPaused == b.ResyncPaused &&
		a.Transferring == b.Transferring &&
		a.Problem == b.Problem &&
		a.Released.Equal(b.Released) &&
		a.Conversion == b.Conversion &&
		a.Growth == b.Growth &&
		a.Transferring == b.Transferring &&
		a.Cut == b.Cut &&
		a.Revert == b.Revert &&
		a.Snapshots.SameState(b.Snapshots) &&
		slices.EqualFunc(a.Mirrors, b.Mirrors, sameProblem)
}
