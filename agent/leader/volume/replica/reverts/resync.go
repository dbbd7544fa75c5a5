package reverts

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A mirror takes a snapshot before a resync changes it. It keeps the snapshot until all volumes of
// the group are in sync on its node, so that a forced failover can return them to the same time.

// resyncSnapshotName stands for the snapshot of a resync in messages. It is not listed.
const resyncSnapshotName = "before-resync"

// ReturnToResyncSnapshots prepares the forced failover of a group to a node whose resync has not
// finished, or has ended during a revert. It returns the volumes that will be reverted to their state
// before the resync.
func (rv *Reverter) ReturnToResyncSnapshots(g *model.Group, node string) []*model.Volume {
	var volumes []*model.Volume
	anyBehind := false
	for _, v := range g.Volumes {
		if !v.Ownership.Mirrored {
			continue
		}

		member := v.State.Mirror.On(node)
		report, _ := rv.View.Reports.Member(v, member)
		_, protected := report.Snapshots.Resync()
		if protected {
			volumes = append(volumes, v)
		}

		notStarted := !protected && (!member.InSync || report.Restored)
		if notStarted || rv.isHalfWritten(v, node) || isStrandedInRevert(report) {
			anyBehind = true
		}
	}
	if !anyBehind {
		return nil
	}

	for _, v := range volumes {
		if v.State.Reverting() {
			rv.endRevert(model.GroupOf(v), "a user forced a failover to a copy that was out of date")
		}

		mirror := v.State.Mirror
		report, _ := rv.View.Reports.Member(v, mirror.On(node))
		snapshot, _ := report.Snapshots.Resync()
		mirror.Revert = &storage.Revert{
			Since:    rv.View.Stamp(),
			Volumes:  model.VolumeNames(volumes),
			Phase:    storage.RevertStopping,
			Name:     resyncSnapshotName,
			Target:   snapshot.ID,
			Required: true,
		}
		if rv.isHalfWritten(v, node) && !mirror.On(node).InSync {
			mirror.Revert.Fallback = snapshot.ID
		}

		// An earlier resync has taken the snapshot, and when that one started is not recorded.
		if snapshot.Time.Before(mirror.StaleSince[node]) {
			delete(mirror.StaleSince, node)
		}
	}
	return volumes
}

// isHalfWritten reports whether a resync may have left the copy on a node without a file system.
// That of a copy which is known to be in sync stays usable.
func (rv *Reverter) isHalfWritten(v *model.Volume, node string) bool {
	member := v.State.Mirror.On(node)
	report, _ := rv.View.Reports.Member(v, member)
	knownInSync := member.InSync && !report.Restored && rv.View.Confirmed(v)
	return report.Partial && !knownInSync
}

// isStrandedInRevert reports whether a copy is in the middle of a revert, but has neither of that
// revert's snapshots. A mirror that returns during a revert gets in sync before it receives them.
func isStrandedInRevert(report storage.MirrorCopy) bool {
	mark := report.Snapshots.Reverting
	return len(mark) > 0 && !slices.ContainsFunc(mark, report.Snapshots.Has)
}
