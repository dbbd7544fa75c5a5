package reverts

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A revert that discards the newer data has no way back. All primaries therefore verify the target
// before anything is deleted. The newer snapshots go next, because the newest would save every block
// that the revert overwrites. Once a volume may have changed, the revert can only be completed.

// planDiscard returns the names of the snapshots that a revert with Discard deletes.
func (rv *Reverter) planDiscard(parts []revertPart) []string {
	var names []string
	for _, part := range parts {
		for _, snapshot := range rv.newerSnapshots(part.volume, part.target) {
			if snapshot.Phase == storage.SnapshotReady && !slices.Contains(names, snapshot.Name) {
				names = append(names, snapshot.Name)
			}
		}
	}
	return names
}

// newerSnapshots returns the listed snapshots that follow the target on a copy in sync, once for each
// copy. They point into the volume's state.
func (rv *Reverter) newerSnapshots(v *model.Volume, target string) []*storage.Snapshot {
	var newer []*storage.Snapshot
	for _, member := range v.State.Mirror.Members {
		if !member.InSync || !rv.View.IsReady(member.Node) {
			continue
		}

		for _, local := range rv.snapshotsFrom(v, member.Node, target) {
			if listed := v.State.Mirror.Snapshot(local.ID); listed != nil && local.ID != target {
				newer = append(newer, listed)
			}
		}
	}
	return newer
}

// startCheck has the primaries verify the target.
func (rv *Reverter) startCheck(g *model.Group) {
	rv.startAttempt(g, "")
	updateRevert(g, func(r *storage.Revert) {
		r.Phase = storage.RevertChecking
		r.Fallback = r.Target
	})
}

// awaitCheck continues once each primary has verified the target.
func (rv *Reverter) awaitCheck(g *model.Group) {
	verified := true
	for _, v := range g.Volumes {
		report, serving := rv.View.ServingReport(v)
		if !serving || report.Revert.ID != v.State.Mirror.Revert.Attempt {
			verified = false
		} else if report.Revert.Problem != "" {
			rv.cancelRevert(g, "node "+v.Owner()+" cannot read the snapshot of "+v.ClaimName()+": "+report.Revert.Problem)
			return
		}
	}

	if problem := rv.revertObstacle(g); problem != "" {
		rv.cancelRevert(g, problem)
	} else if verified {
		updateRevert(g, func(r *storage.Revert) { r.Phase = storage.RevertClearing })
		rv.clearNewerSnapshots(g)
	}
}

// clearNewerSnapshots deletes the newer snapshots, and starts to write once the copies have done that.
func (rv *Reverter) clearNewerSnapshots(g *model.Group) {
	if problem := rv.revertObstacle(g); problem != "" {
		rv.cancelRevert(g, problem)
		return
	}

	cleared := true
	for _, v := range g.Volumes {
		_, serving := rv.View.ServingReport(v)
		newer := rv.newerSnapshots(v, v.State.Mirror.Revert.Target)
		cleared = cleared && serving && len(newer) == 0

		for _, snapshot := range newer {
			if snapshot.Phase != storage.SnapshotDeleted {
				rv.Snapshots.MarkDeleted(snapshot)
				rv.Txn.Event(v, corev1.EventTypeNormal, "SnapshotDeleted", "deleted snapshot "+snapshot.Name+" to discard the newer data")
			}
		}
	}
	if cleared {
		rv.startWriting(g)
	}
}

// retryDiscard handles a failed attempt. The revert ends only if every primary has refused the first
// attempt, because some volumes would otherwise have the earlier data and others the newer.
func (rv *Reverter) retryDiscard(g *model.Group, problem string) {
	mayHaveChanged := func(v *model.Volume) bool {
		report, _ := rv.View.Reports.Primary(v)
		retried := v.State.Mirror.Revert.Problem != ""
		return retried || report.Revert.Problem == "" || len(report.Snapshots.Reverting) > 0
	}

	if !slices.ContainsFunc(g.Volumes, mayHaveChanged) {
		// A primary repeats a completed attempt in a new epoch, and that can fail too.
		rv.endRevert(g, problem+"; check which data the volume has")
	} else if rv.mayRetryRevert(g, problem) {
		rv.startAttempt(g, "")
	}
}
