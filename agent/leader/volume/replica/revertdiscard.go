package replica

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// A revert that discards the newer data has no way back. All primaries therefore verify the target
// before anything is deleted. The newer snapshots go next, because the newest would save every block
// that the revert overwrites. Once a volume may have changed, the revert can only be completed.

// planDiscard returns the names of the snapshots that a revert with Discard deletes.
func (p *pass) planDiscard(parts []revertPart) []string {
	var names []string
	for _, part := range parts {
		for _, snapshot := range p.newerSnapshots(part.volume, part.target) {
			if snapshot.Phase == storage.SnapshotReady && !slices.Contains(names, snapshot.Name) {
				names = append(names, snapshot.Name)
			}
		}
	}
	return names
}

// newerSnapshots returns the listed snapshots that follow the target on a copy in sync, once for each
// copy. They point into the volume's state.
func (p *pass) newerSnapshots(v *volume, target string) []*storage.Snapshot {
	var newer []*storage.Snapshot
	for _, member := range v.state.Mirror.Members {
		if !member.InSync || !p.isReady(member.Node) {
			continue
		}

		for _, local := range p.snapshotsFrom(v, member.Node, target) {
			if listed := v.state.Mirror.Snapshot(local.ID); listed != nil && local.ID != target {
				newer = append(newer, listed)
			}
		}
	}
	return newer
}

// startCheck has the primaries verify the target.
func (p *pass) startCheck(g *group) {
	p.startAttempt(g, "")
	g.updateRevert(func(r *storage.Revert) {
		r.Phase = storage.RevertChecking
		r.Fallback = r.Target
	})
}

// awaitCheck continues once each primary has verified the target.
func (p *pass) awaitCheck(g *group) {
	verified := true
	for _, v := range g.volumes {
		report, serving := p.servingReport(v)
		if !serving || report.Revert.ID != v.state.Mirror.Revert.Attempt {
			verified = false
		} else if report.Revert.Problem != "" {
			p.cancelRevert(g, "node "+v.owner()+" cannot read the snapshot of "+v.claimName()+": "+report.Revert.Problem)
			return
		}
	}

	if problem := p.revertObstacle(g); problem != "" {
		p.cancelRevert(g, problem)
	} else if verified {
		g.updateRevert(func(r *storage.Revert) { r.Phase = storage.RevertClearing })
		p.clearNewerSnapshots(g)
	}
}

// clearNewerSnapshots deletes the newer snapshots, and starts to write once the copies have done that.
func (p *pass) clearNewerSnapshots(g *group) {
	if problem := p.revertObstacle(g); problem != "" {
		p.cancelRevert(g, problem)
		return
	}

	cleared := true
	for _, v := range g.volumes {
		_, serving := p.servingReport(v)
		newer := p.newerSnapshots(v, v.state.Mirror.Revert.Target)
		cleared = cleared && serving && len(newer) == 0

		for _, snapshot := range newer {
			if snapshot.Phase != storage.SnapshotDeleted {
				p.markDeleted(snapshot)
				p.event(v, corev1.EventTypeNormal, "SnapshotDeleted", "deleted snapshot "+snapshot.Name+" to discard the newer data")
			}
		}
	}
	if cleared {
		p.startWriting(g)
	}
}

// retryDiscard handles a failed attempt. The revert ends only if every primary has refused the first
// attempt, because some volumes would otherwise have the earlier data and others the newer.
func (p *pass) retryDiscard(g *group, problem string) {
	mayHaveChanged := func(v *volume) bool {
		report, _ := p.reports.primary(v)
		retried := v.state.Mirror.Revert.Problem != ""
		return retried || report.Revert.Problem == "" || len(report.Snapshots.Reverting) > 0
	}

	if !slices.ContainsFunc(g.volumes, mayHaveChanged) {
		// A primary repeats a completed attempt in a new epoch, and that can fail too.
		p.endRevert(g, problem+"; check which data the volume has")
	} else if p.mayRetryRevert(g, problem) {
		p.startAttempt(g, "")
	}
}
