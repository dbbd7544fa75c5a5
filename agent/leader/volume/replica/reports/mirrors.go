package reports

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// keepOrphans is how long a node keeps a mirror of a volume that was deleted while the node was
// down. A primary's copy is never removed for that reason, like a directory.
const keepOrphans = 24 * time.Hour

// ReportMirrors records the copies on a node's disk. It returns what the node should remove.
func (r *Receiver) ReportMirrors(node string, disk storage.MirrorReport) storage.MirrorCleanup {
	r.Table.mu.Lock()
	oldOrphans := r.Table.orphans[node]
	oldKept := r.Table.kept[node]
	r.Table.mu.Unlock()

	// Most reports repeat the previous one, and decoding each volume again would dominate an idle leader.
	reports := make(map[string]storage.MirrorCopy, len(disk.Copies))
	kept := make(map[string]cleanupBasis, len(disk.Copies))
	var changed []storage.MirrorCopy
	for _, report := range disk.Copies {
		id := report.Volume
		reports[id] = report

		basis, complete := r.cleanupBasisOf(report)
		if complete {
			kept[id] = basis
		}
		if !complete || basis != oldKept[id] {
			changed = append(changed, report)
		}
	}

	cleanup := storage.MirrorCleanup{Snapshots: r.unneededSnapshots(node, disk, changed)}
	orphans := map[string]time.Time{}
	for _, report := range changed {
		id := report.Volume
		row, exists := r.Volumes.Store.Get(model.VolumeKey(id))
		if !exists && r.mayExpire(report) {
			orphans[id] = cmp.Or(oldOrphans[id], time.Now())
		}

		orphanSince, orphan := orphans[id]
		expired := orphan && time.Since(orphanSince) > keepOrphans
		if expired || (exists && r.excludes(row, node, report.Record)) {
			cleanup.Unneeded = append(cleanup.Unneeded, id)
			if r.diverged(report) {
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

	r.Table.mu.Lock()
	oldReports := r.Table.mirrors[node]
	oldRetired := r.Table.retired[node]
	r.Table.mirrors[node] = reports
	r.Table.retired[node] = retired
	r.Table.orphans[node] = orphans
	r.Table.kept[node] = kept
	r.Table.mu.Unlock()

	r.announceDamage(node, oldReports, reports)
	if !maps.EqualFunc(oldReports, reports, sameForPlanning) || !maps.EqualFunc(oldRetired, retired, slices.Equal) {
		r.Changed()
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
func (r *Receiver) cleanupBasisOf(report storage.MirrorCopy) (basis cleanupBasis, complete bool) {
	row, exists := r.Volumes.Store.Get(model.VolumeKey(report.Volume))
	if _, resyncing := report.Snapshots.Resync(); resyncing || !exists {
		return cleanupBasis{}, false
	}

	var snapshots []string
	for _, snapshot := range report.Snapshots.List {
		snapshots = append(snapshots, snapshot.ID)
	}
	basis = cleanupBasis{
		generation:       r.Volumes.Generation(),
		volumeVersion:    row.Version,
		recordGeneration: report.Record.Generation,
		recordRevision:   report.Record.Revision,
		snapshots:        strings.Join(snapshots, " "),
	}
	if stateRow, exists := r.Volumes.Store.Get(state.Key{Kind: object.KindVolumeState, Name: report.Volume}); exists {
		basis.stateVersion = stateRow.Version
	}
	return basis, true
}

// diverged reports whether a copy may have writes that a forced failover has lost.
func (r *Receiver) diverged(report storage.MirrorCopy) bool {
	v := r.Volumes.FindConfirmed(report.Volume)
	return v != nil && storage.Diverged(report.Record, v.State.Mirror.Record, v.State.Mirror.ForcedEpoch)
}

// mayExpire reports whether a copy without a PersistentVolume is removed after keepOrphans. A copy
// from before a recovery is not, because the store may have forgotten its volume.
func (r *Receiver) mayExpire(report storage.MirrorCopy) bool {
	isPrimary := report.Image == report.Record.Primary
	return !isPrimary && report.Record.Generation >= r.Volumes.Generation()
}

// excludes reports whether a volume no longer has the copy on a node that has stored the record.
func (r *Receiver) excludes(row *state.Row, node string, record mirrorstate.Record) bool {
	v, err := r.Volumes.ReadVolume(row)
	if err != nil || v == nil || v.ID() != v.PV.Name {
		return false
	}

	if mirror := v.State.Mirror; mirror != nil {
		return r.Volumes.Confirmed(v) && !model.HasMemberOn(mirror.Record, node) && mirror.After(record)
	}

	// The copy may be left over from a conversion. It is unneeded only if the directory has the data.
	former := v.State.FormerMirror
	if former == nil || v.Ownership.Mirrored || v.State.Missing() {
		return false
	}
	return former.Generation >= r.Volumes.Generation() && !record.After(*former)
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
