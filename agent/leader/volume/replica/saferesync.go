package replica

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A mirror takes a snapshot before a resync changes it. It keeps the snapshot until all volumes of
// the group are in sync on its node, so that a forced failover can return them to the same time.

// resyncSnapshotName stands for the snapshot of a resync in messages. It is not listed.
const resyncSnapshotName = "before-resync"

// SkipResyncSnapshot lets the current resyncs of a claim's group continue without a snapshot.
func (c *Controller) SkipResyncSnapshot(ctx context.Context, claim state.Key) error {
	return c.handleSnapshotRequest(ctx, claim, "", func(p *pass, v *volume) error {
		anyBehind := false
		for _, member := range v.group.volumes {
			mirror := member.state.Mirror
			if !p.supportsSnapshots(member) || len(mirror.InSync()) == len(mirror.Members) {
				continue
			}

			anyBehind = true
			mirror.UnsafeResync = true
			p.event(member, corev1.EventTypeWarning, "ResyncUnprotected",
				"the resync continues without a snapshot; until it ends, the mirror is of no use if node "+
					member.owner()+" is lost")
		}

		if !anyBehind {
			return refuse("", "all copies of %s are in sync", v.claimName())
		}
		return nil
	})
}

// resyncIsOver reports whether a node no longer needs the snapshot from before a volume's resync.
func (c *Controller) resyncIsOver(v *volume, node string, report storage.MirrorReport) bool {
	volumes := []*volume{v}
	for _, name := range v.state.Group {
		if other := c.findConfirmed(name); other != nil && hasMemberOn(other.state.Mirror.Record, node) {
			volumes = append(volumes, other)
		}
	}

	for _, member := range volumes {
		isPartial := func(local storage.MirrorCopy) bool { return local.Volume == member.id() && local.Partial }
		inSync := member.state.Mirror.On(node).InSync && !slices.ContainsFunc(report.Copies, isPartial)
		if !inSync || member.state.Reverting() {
			return false
		}
	}
	return true
}

// returnToResyncSnapshots prepares the forced failover of a group to a node whose resync has not
// finished, or has ended during a revert. It returns the volumes that will be reverted to their state
// before the resync.
func (p *pass) returnToResyncSnapshots(g *group, node string) []*volume {
	var volumes []*volume
	anyBehind := false
	for _, v := range g.volumes {
		if !v.ownership.Mirrored {
			continue
		}

		member := v.state.Mirror.On(node)
		report, _ := p.reports.member(v, member)
		_, protected := report.Snapshots.Resync()
		if protected {
			volumes = append(volumes, v)
		}

		notStarted := !protected && (!member.InSync || report.Restored)
		if notStarted || p.isHalfWritten(v, node) || isStrandedInRevert(report) {
			anyBehind = true
		}
	}
	if !anyBehind {
		return nil
	}

	for _, v := range volumes {
		if v.state.Reverting() {
			p.endRevert(groupOf(v), "a user forced a failover to a copy that was out of date")
		}

		mirror := v.state.Mirror
		report, _ := p.reports.member(v, mirror.On(node))
		snapshot, _ := report.Snapshots.Resync()
		mirror.Revert = &storage.Revert{
			Since:    p.stamp(),
			Volumes:  volumeNames(volumes),
			Phase:    storage.RevertStopping,
			Name:     resyncSnapshotName,
			Target:   snapshot.ID,
			Required: true,
		}
		if p.isHalfWritten(v, node) && !mirror.On(node).InSync {
			mirror.Revert.Fallback = snapshot.ID
		}

		// An earlier resync has taken the snapshot, and when that one started is not recorded.
		if snapshot.Time.Before(mirror.StaleSince[node]) {
			delete(mirror.StaleSince, node)
		}
	}
	return volumes
}

// needsRevert reports whether a mirrored volume is unusable until its revert has ended.
func (v *volume) needsRevert() bool { return v.state.Reverting() && v.state.Mirror.Revert.Required }

// isHalfWritten reports whether a resync may have left the copy on a node without a file system.
// That of a copy which is known to be in sync stays usable.
func (p *pass) isHalfWritten(v *volume, node string) bool {
	member := v.state.Mirror.On(node)
	report, _ := p.reports.member(v, member)
	knownInSync := member.InSync && !report.Restored && p.ctrl.confirmed(v)
	return report.Partial && !knownInSync
}

// isStrandedInRevert reports whether a copy is in the middle of a revert, but has neither of that
// revert's snapshots. A mirror that returns during a revert gets in sync before it receives them.
func isStrandedInRevert(report storage.MirrorCopy) bool {
	mark := report.Snapshots.Reverting
	return len(mark) > 0 && !slices.ContainsFunc(mark, report.Snapshots.Has)
}
