// Package reverts returns mirrored volumes to a snapshot: on a user's request, for the undo of a
// release, or after a forced failover during a resync.
//
// A revert stops the Pods, takes a snapshot of the present data, and has the primaries write the
// target's blocks back. Until then it can be canceled. From then on it ends only when all volumes
// have reached the same side: the target, or else the new snapshot.
package reverts

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/snapshots"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A Reverter starts and advances reverts in one pass.
type Reverter struct {
	View *view.View
	Txn  *txn.Txn

	Pods      Pods
	Targets   Targets
	Planner   Planner
	Snapshots Snapshots
	Moves     Moves
}

// Pods stops Pods; see package pods.
type Pods interface {
	BudgetProblem(namespace string, pods []*cache.Pod) string
	StopForRevert(g *model.Group) error
}

// Targets rates the nodes that could take a group; see package targets.
type Targets interface {
	MoveRefusal(g *model.Group, node string) string
}

// Planner applies the rules for failovers; see package failoverplan.
type Planner interface {
	CheckPrimary(v *model.Volume) (problem string)
}

// Snapshots changes the lists of snapshots; see package snapshots.
type Snapshots interface {
	CheckAvailable(v *model.Volume) error
	MarkDeleted(snapshot *storage.Snapshot)
	StartCut(volumes []*model.Volume, snapshot storage.Snapshot) storage.Snapshot
}

// Moves moves groups to other nodes; see package moves.
type Moves interface {
	CheckMovable(v *model.Volume, g *model.Group, to string) error
	Start(g *model.Group, move storage.VolumeMove)
}

const (
	// revertStopTimeout is how long a revert waits for its Pods to stop.
	revertStopTimeout = 30 * time.Minute
	// revertRetryInterval is the delay before a revert continues that has failed in both directions.
	revertRetryInterval = 10 * time.Second
)

// Advance advances the revert of a volume, together with its other volumes.
func (rv *Reverter) Advance(v *model.Volume) error {
	if !rv.View.SupportsSnapshots(v) {
		return nil
	}
	rv.resumeUnknownRevert(v)
	if !v.State.Reverting() {
		return nil
	}

	// A restore may have replaced a volume that cannot be repaired. It must not block the others.
	if v.Claim == nil && v.State.Mirror.Revert.Problem != "" {
		rv.endRevert(model.GroupOf(v), v.State.Mirror.Revert.Problem)
		return nil
	}

	g := rv.revertingWith(v)
	if g.Volumes[0] != v {
		return nil // the first volume handles all
	}
	if err := rv.Pods.StopForRevert(g); err != nil {
		return err
	}

	switch v.State.Mirror.Revert.Phase {
	case storage.RevertStopping:
		rv.awaitRelease(g)
	case storage.RevertSaving:
		rv.awaitFallback(g)
	case storage.RevertChecking:
		rv.awaitCheck(g)
	case storage.RevertClearing:
		rv.clearNewerSnapshots(g)
	case storage.RevertWriting:
		rv.awaitWriteBack(g)
	}
	return nil
}

// DropStaleOperations ends the snapshot and the revert that a recovered store lists as running. They
// may have been completed since, and repeating the revert would discard later writes. The nodes'
// reports show what remains of them.
func (rv *Reverter) DropStaleOperations(v *model.Volume, primary string) {
	mirror := v.State.Mirror
	mirror.Snapshots = slices.DeleteFunc(mirror.Snapshots, func(snapshot storage.Snapshot) bool {
		return snapshot.Phase == storage.SnapshotPending
	})

	revert := mirror.Revert
	if revert == nil || revert.Since.Equal(rv.View.Stamp()) {
		return
	}

	// The target of a required revert is deleted soon after that has ended.
	report, _ := rv.View.Reports.MirrorCopy(primary, v.ID())
	if revert.Required && report.Snapshots.Has(revert.Target) {
		revert.Phase = storage.RevertStopping
		revert.Fallback = ""
		return
	}
	if !revert.Required {
		v.State.DataReplaced = revert.Since // the revert may have been completed
	}
	rv.endRevert(model.GroupOf(v), "the cluster was recovered meanwhile; check which data the volume has")
}

// resumeUnknownRevert records the revert of a primary that is in the middle of one, although the
// store has none. That happens after a recovery, and after a forced failover.
func (rv *Reverter) resumeUnknownRevert(v *model.Volume) {
	report, serving := rv.View.ServingReport(v)
	mark := report.Snapshots.Reverting
	justReverted := report.Revert.ID != "" // the mark in the report may be older than that outcome
	if !serving || len(mark) != 2 || justReverted || v.Claim == nil || v.State.Reverting() {
		return
	}

	name := mark[0]
	discards := mark[0] == mark[1]
	if target := v.State.Mirror.Snapshot(mark[0]); target != nil {
		name = target.Name
		discards = discards && target.Reason != storage.SnapshotBeforeRevert
	}

	// The revert has cut all its volumes together, unless it discards the newer data. Its target may be
	// a release's snapshot, which other groups have too.
	candidates := rv.View.Volumes
	if discards {
		candidates = v.Group.Volumes
	}
	volumes := []*model.Volume{v}
	for _, other := range candidates {
		if other == v || !rv.View.SupportsSnapshots(other) || other.State.Reverting() {
			continue
		}
		if report, _ := rv.View.Reports.Primary(other); report.Snapshots.Has(mark[1]) {
			volumes = append(volumes, other)
		}
	}

	attempt := rv.Txn.NewUID()
	for _, member := range volumes {
		member.State.Mirror.Revert = &storage.Revert{
			Since:    rv.View.Stamp(),
			Volumes:  model.VolumeNames(volumes),
			Phase:    storage.RevertWriting,
			Name:     name,
			Target:   mark[0],
			Fallback: mark[1],
			Discard:  discards,
			Attempt:  attempt,
		}
		rv.Txn.Event(member, corev1.EventTypeWarning, "VolumeReverts", "resuming an interrupted revert to snapshot "+name)
	}
}

// revertingWith returns the volumes of v's revert, and the Pods that use them.
func (rv *Reverter) revertingWith(v *model.Volume) *model.Group {
	revert := v.State.Mirror.Revert
	isOther := func(other *model.Volume) bool {
		return !other.State.Reverting() || !other.State.Mirror.Revert.Since.Equal(revert.Since)
	}
	return model.GroupUsing(slices.DeleteFunc(rv.View.MirroredNamed(revert.Volumes), isOther))
}

// updateRevert changes the intent of each volume.
func updateRevert(g *model.Group, change func(*storage.Revert)) {
	for _, v := range g.Volumes {
		change(v.State.Mirror.Revert)
	}
}

// awaitRelease takes the snapshot of the present data once all volumes are unmounted.
func (rv *Reverter) awaitRelease(g *model.Group) {
	revert := g.Volumes[0].State.Mirror.Revert
	if problem := rv.revertObstacle(g); problem != "" && !revert.Required {
		rv.cancelRevert(g, problem)
		return
	}
	if len(g.StartedPods()) > 0 || slices.ContainsFunc(g.Volumes, (*model.Volume).MovesToRevert) {
		return
	}

	var toSave []*model.Volume
	for _, v := range g.Volumes {
		report, serving := rv.View.ServingReport(v)
		if !serving || !report.Released.Equal(revert.Since) || v.PendingSnapshot() != nil {
			return
		}
		if v.State.Mirror.Revert.Fallback == "" {
			toSave = append(toSave, v)
		}
	}

	if revert.Discard {
		rv.startCheck(g)
		return
	}

	fallback := rv.Snapshots.StartCut(toSave, storage.Snapshot{
		Name:    snapshots.UnusedName(toSave, storage.SetAsideName(rv.View.Now)),
		Reason:  storage.SnapshotBeforeRevert,
		Expires: rv.View.Stamp().Add(storage.KeepDeleted),
	})
	updateRevert(g, func(r *storage.Revert) {
		r.Phase = storage.RevertSaving
		r.Fallback = cmp.Or(r.Fallback, fallback.ID)
	})
}

// revertObstacle returns why a revert that has not changed any data should be canceled, or "".
func (rv *Reverter) revertObstacle(g *model.Group) string {
	for _, v := range g.Volumes {
		revert := v.State.Mirror.Revert
		report, serving := rv.View.ServingReport(v)

		switch {
		case rv.View.IsLost(v.Owner()):
			return "node " + v.Owner() + " is lost"
		case serving && !report.Snapshots.Has(revert.Target) && !v.MovesToRevert():
			return "node " + v.Owner() + " does not have the snapshot of " + v.ClaimName()
		case rv.View.Now.Sub(revert.Since) > revertStopTimeout:
			return fmt.Sprintf("the revert could not start within %s", revertStopTimeout)
		}
	}
	return ""
}

// awaitFallback starts to write once the present data is in a snapshot.
func (rv *Reverter) awaitFallback(g *model.Group) {
	for _, v := range g.Volumes {
		mirror := v.State.Mirror
		revert := mirror.Revert
		fallback := mirror.Snapshot(revert.Fallback)

		switch {
		case revert.Fallback == revert.Target:
		case fallback != nil && fallback.Phase == storage.SnapshotPending:
			return
		case fallback != nil && fallback.Phase == storage.SnapshotReady:
		case revert.Required && fallback != nil && fallback.Epoch != mirror.Epoch:
			rv.restartRevert(g) // the snapshot was only interrupted
			return
		case revert.Required:
			revert.Fallback = revert.Target
		default:
			problem := "cannot keep the present data in a snapshot"
			if failure := mirror.SnapshotFailure; failure != nil && failure.ID == revert.Fallback {
				problem += ": " + failure.Problem
			}
			rv.cancelRevert(g, problem)
			return
		}
	}

	rv.startWriting(g)
}

func (rv *Reverter) startWriting(g *model.Group) {
	attempt := rv.Txn.NewUID()
	updateRevert(g, func(r *storage.Revert) {
		r.Phase = storage.RevertWriting
		r.Attempt = attempt
	})
}

// awaitWriteBack ends a revert once each primary has carried out the current attempt.
func (rv *Reverter) awaitWriteBack(g *model.Group) {
	revert := g.Volumes[0].State.Mirror.Revert
	problem := ""
	anyMixed := false
	for _, v := range g.Volumes {
		report, serving := rv.View.ServingReport(v)
		if !serving || report.Revert.ID != revert.Attempt {
			return
		}

		marked := len(report.Snapshots.Reverting) > 0
		switch {
		case report.Revert.Problem != "":
			problem = "node " + v.Owner() + " cannot revert " + v.ClaimName() + ": " + report.Revert.Problem
			anyMixed = anyMixed || marked
		case marked:
			return // the next report is newer than the outcome
		}
	}

	switch {
	case problem == "" && revert.Undoing == "":
		rv.endRevert(g, "")
	case problem == "":
		rv.cancelRevert(g, revert.Undoing)
	case revert.Discard:
		rv.retryDiscard(g, problem)
	case revert.Undoing == "" && !revert.Required:
		rv.startAttempt(g, problem)
	case !rv.mayRetryRevert(g, problem):
	case anyMixed || revert.Required:
		rv.startAttempt(g, "")
	default:
		rv.restartRevert(g) // the volume holds one state, but cannot return to the fallback
	}
}

// startAttempt has the primaries start again. If undoing gives a reason, they return to the data
// from before the revert.
func (rv *Reverter) startAttempt(g *model.Group, undoing string) {
	attempt := rv.Txn.NewUID()
	updateRevert(g, func(r *storage.Revert) {
		r.Attempt = attempt
		r.Undoing = undoing
	})
}

// mayRetryRevert records why a revert can reach neither side, and reports whether it is time to try
// again.
func (rv *Reverter) mayRetryRevert(g *model.Group, problem string) bool {
	first := g.Volumes[0]
	attempt := first.State.Mirror.Revert.Attempt
	problem += "; if that does not pass, restore a backup"
	updateRevert(g, func(r *storage.Revert) { r.Problem = problem })
	rv.Txn.WarnOnce(first, "RevertFailed", "the volume is unusable until a revert succeeds: "+problem)

	since := rv.Txn.TrackFailure(attempt, true)
	if remaining := revertRetryInterval - rv.View.Now.Sub(since); remaining > 0 {
		rv.Txn.RequeueAfter(remaining)
		return false
	}
	rv.Txn.ClearFailure(attempt)
	return true
}

// restartRevert starts a revert again, with a new fallback for each volume that lacks one.
func (rv *Reverter) restartRevert(g *model.Group) {
	for _, v := range g.Volumes {
		revert := v.State.Mirror.Revert
		revert.Phase = storage.RevertStopping
		revert.Undoing = ""

		report, _ := rv.View.Reports.Primary(v)
		fallback := v.State.Mirror.Snapshot(revert.Fallback)
		kept := fallback != nil && fallback.Phase == storage.SnapshotReady && report.Snapshots.Has(fallback.ID)
		if !kept && revert.Fallback != revert.Target {
			revert.Fallback = ""
		}
	}
}

// cancelRevert ends a revert whose volumes have the data from before it.
func (rv *Reverter) cancelRevert(g *model.Group, problem string) {
	rv.endRevert(g, problem+"; the data is as it was before")
}

// endRevert lets the Pods start again. problem is empty if the volumes have reached the target.
func (rv *Reverter) endRevert(g *model.Group, problem string) {
	for _, v := range g.Volumes {
		mirror := v.State.Mirror
		revert := mirror.Revert
		result := &storage.RevertResult{Since: revert.Since, Request: revert.Request, Name: revert.Name, Problem: problem}
		mirror.Revert = nil
		mirror.LastRevert = result

		if problem != "" {
			rv.Txn.Event(v, corev1.EventTypeWarning, "RevertFailed", "did not revert to snapshot "+revert.Name+": "+problem)
			continue
		}

		if !revert.Required && !revert.EndsTrial { // a required revert is part of a failover
			v.State.DataReplaced = revert.Since
		}

		text := "returned the data to snapshot " + revert.Name
		if fallback := mirror.Snapshot(revert.Fallback); fallback != nil && revert.Fallback != revert.Target {
			result.SetAside = fallback.Name
			text += "; the newer data is in snapshot " + fallback.Name
		}
		if revert.Discard {
			text += "; the newer data was discarded"
		}
		rv.Txn.Event(v, corev1.EventTypeNormal, "VolumeReverted", text)
	}
}
