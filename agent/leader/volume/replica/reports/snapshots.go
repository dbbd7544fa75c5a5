package reports

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
)

// resyncIsOver reports whether a node no longer needs the snapshot from before a volume's resync.
func (r *Receiver) resyncIsOver(v *model.Volume, node string, report storage.MirrorReport) bool {
	volumes := []*model.Volume{v}
	for _, name := range v.State.Group {
		if other := r.Volumes.FindConfirmed(name); other != nil && model.HasMemberOn(other.State.Mirror.Record, node) {
			volumes = append(volumes, other)
		}
	}

	for _, member := range volumes {
		isPartial := func(local storage.MirrorCopy) bool { return local.Volume == member.ID() && local.Partial }
		inSync := member.State.Mirror.On(node).InSync && !slices.ContainsFunc(report.Copies, isPartial)
		if !inSync || member.State.Reverting() {
			return false
		}
	}
	return true
}

// unneededSnapshots returns the IDs of the snapshots and retired copies in a node's report that the
// node should delete, by volume ID. It considers the snapshots of only some of the report's copies.
func (r *Receiver) unneededSnapshots(node string, report storage.MirrorReport, copies []storage.MirrorCopy) map[string][]string {
	unneeded := map[string][]string{}
	addIfDeleted := func(v *model.Volume, id string) {
		if snapshot := v.State.Mirror.Snapshot(id); snapshot != nil && snapshot.Phase == storage.SnapshotDeleted {
			unneeded[v.ID()] = append(unneeded[v.ID()], id)
		}
	}

	for _, local := range copies {
		if len(local.Snapshots.List) == 0 {
			continue
		}
		v := r.Volumes.FindConfirmed(local.Volume)
		if v == nil {
			continue
		}

		for _, snapshot := range local.Snapshots.List {
			addIfDeleted(v, snapshot.ID)
		}
		if resync, ok := local.Snapshots.Resync(); ok && r.resyncIsOver(v, node, report) {
			unneeded[v.ID()] = append(unneeded[v.ID()], resync.ID)
		}
	}

	for _, retired := range report.Retired {
		if v := r.Volumes.FindConfirmed(retired.Volume); v != nil {
			addIfDeleted(v, retired.ID)
		}
	}
	return unneeded
}
