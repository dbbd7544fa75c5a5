package replica

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A revert stops the Pods, takes a snapshot of the present data, and has the primaries write the
// target's blocks back. Until then it can be canceled. From then on it ends only when all volumes
// have reached the same side: the target, or else the new snapshot.

const (
	// revertStopTimeout is how long a revert waits for its Pods to stop.
	revertStopTimeout = 30 * time.Minute
	// revertRetryInterval is the delay before a revert continues that has failed in both directions.
	revertRetryInterval = 10 * time.Second
)

// revert advances the revert of a volume, together with its other volumes.
func (p *pass) revert(v *volume) error {
	if !p.supportsSnapshots(v) {
		return nil
	}
	p.resumeUnknownRevert(v)
	if !v.state.Reverting() {
		return nil
	}

	// A restore may have replaced a volume that cannot be repaired. It must not block the others.
	if v.claim == nil && v.state.Mirror.Revert.Problem != "" {
		p.endRevert(groupOf(v), v.state.Mirror.Revert.Problem)
		return nil
	}

	g := p.revertingWith(v)
	if g.volumes[0] != v {
		return nil // the first volume handles all
	}
	if err := p.stopPodsToRevert(g); err != nil {
		return err
	}

	switch v.state.Mirror.Revert.Phase {
	case storage.RevertStopping:
		p.awaitRelease(g)
	case storage.RevertSaving:
		p.awaitFallback(g)
	case storage.RevertChecking:
		p.awaitCheck(g)
	case storage.RevertClearing:
		p.clearNewerSnapshots(g)
	case storage.RevertWriting:
		p.awaitWriteBack(g)
	}
	return nil
}

// dropStaleOperations ends the snapshot and the revert that a recovered store lists as running. They
// may have been completed since, and repeating the revert would discard later writes. The nodes'
// reports show what remains of them.
func (p *pass) dropStaleOperations(v *volume, primary string) {
	mirror := v.state.Mirror
	mirror.Snapshots = slices.DeleteFunc(mirror.Snapshots, func(snapshot storage.Snapshot) bool {
		return snapshot.Phase == storage.SnapshotPending
	})

	revert := mirror.Revert
	if revert == nil || revert.Since.Equal(p.stamp()) {
		return
	}

	// The target of a required revert is deleted soon after that has ended.
	report, _ := p.reports.mirrorCopy(primary, v.id())
	if revert.Required && report.Snapshots.Has(revert.Target) {
		revert.Phase = storage.RevertStopping
		revert.Fallback = ""
		return
	}
	if !revert.Required {
		v.state.DataReplaced = revert.Since // the revert may have been completed
	}
	p.endRevert(groupOf(v), "the cluster was recovered meanwhile; check which data the volume has")
}

// resumeUnknownRevert records the revert of a primary that is in the middle of one, although the
// store has none. That happens after a recovery, and after a forced failover.
func (p *pass) resumeUnknownRevert(v *volume) {
	report, serving := p.servingReport(v)
	mark := report.Snapshots.Reverting
	justReverted := report.Revert.ID != "" // the mark in the report may be older than that outcome
	if !serving || len(mark) != 2 || justReverted || v.claim == nil || v.state.Reverting() {
		return
	}

	name := mark[0]
	discards := mark[0] == mark[1]
	if target := v.state.Mirror.Snapshot(mark[0]); target != nil {
		name = target.Name
		discards = discards && target.Reason != storage.SnapshotBeforeRevert
	}

	// The revert has cut all its volumes together, unless it discards the newer data. Its target may be
	// a release's snapshot, which other groups have too.
	candidates := p.volumes
	if discards {
		candidates = v.group.volumes
	}
	volumes := []*volume{v}
	for _, other := range candidates {
		if other == v || !p.supportsSnapshots(other) || other.state.Reverting() {
			continue
		}
		if report, _ := p.reports.primary(other); report.Snapshots.Has(mark[1]) {
			volumes = append(volumes, other)
		}
	}

	attempt := p.term.UID()
	for _, member := range volumes {
		member.state.Mirror.Revert = &storage.Revert{
			Since:    p.stamp(),
			Volumes:  volumeNames(volumes),
			Phase:    storage.RevertWriting,
			Name:     name,
			Target:   mark[0],
			Fallback: mark[1],
			Discard:  discards,
			Attempt:  attempt,
		}
		p.event(member, corev1.EventTypeWarning, "VolumeReverts", "resuming an interrupted revert to snapshot "+name)
	}
}

// revertingWith returns the volumes of v's revert, and the Pods that use them.
func (p *pass) revertingWith(v *volume) *group {
	revert := v.state.Mirror.Revert
	isOther := func(other *volume) bool {
		return !other.state.Reverting() || !other.state.Mirror.Revert.Since.Equal(revert.Since)
	}
	return groupUsing(slices.DeleteFunc(p.mirroredNamed(revert.Volumes), isOther))
}

// groupUsing returns a group of volumes with only the Pods that use one of them.
func groupUsing(volumes []*volume) *group {
	g := &group{volumes: volumes}
	for _, v := range volumes {
		for _, pod := range v.group.pods {
			if slices.Contains(pod.Lasting(), v.claimName()) && !slices.Contains(g.pods, pod) {
				g.pods = append(g.pods, pod)
			}
		}
	}
	return g
}

// startedPods returns the group's Pods that are bound to a node and have not finished.
func (g *group) startedPods() []*cache.Pod {
	isIdle := func(pod *cache.Pod) bool { return pod.Node == "" || pod.Finished() }
	return slices.DeleteFunc(slices.Clone(g.pods), isIdle)
}

// reverting returns a volume of the group that is being reverted, or nil.
func (g *group) reverting() *volume {
	for _, v := range g.volumes {
		if v.state.Reverting() {
			return v
		}
	}
	return nil
}

// updateRevert changes the intent of each volume.
func (g *group) updateRevert(change func(*storage.Revert)) {
	for _, v := range g.volumes {
		change(v.state.Mirror.Revert)
	}
}

// stopPodsToRevert stops the Pods of a revert. The user has confirmed that, so disruption budgets
// do not apply.
func (p *pass) stopPodsToRevert(g *group) error {
	for _, pod := range g.startedPods() {
		if pod.Deleting || p.removed[pod.Key] {
			continue
		}

		op, err := controller.StopPodExtended(p.term.Store, pod, p.now)
		if err != nil {
			return err
		}
		if op == nil {
			continue
		}

		p.savePods(g, []*cache.Pod{pod})
		p.ops = append(p.ops, op)
		p.eventAbout(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing",
			"stopping the Pod to revert its data to snapshot "+g.volumes[0].state.Mirror.Revert.Name)
	}
	return nil
}

// awaitRelease takes the snapshot of the present data once all volumes are unmounted.
func (p *pass) awaitRelease(g *group) {
	revert := g.volumes[0].state.Mirror.Revert
	if problem := p.revertObstacle(g); problem != "" && !revert.Required {
		p.cancelRevert(g, problem)
		return
	}
	if len(g.startedPods()) > 0 || slices.ContainsFunc(g.volumes, (*volume).movesToRevert) {
		return
	}

	var toSave []*volume
	for _, v := range g.volumes {
		report, serving := p.servingReport(v)
		if !serving || !report.Released.Equal(revert.Since) || v.pendingSnapshot() != nil {
			return
		}
		if v.state.Mirror.Revert.Fallback == "" {
			toSave = append(toSave, v)
		}
	}

	if revert.Discard {
		p.startCheck(g)
		return
	}

	fallback := p.startCut(toSave, storage.Snapshot{
		Name:    unusedName(toSave, "before-revert-"+timeName(p.now)),
		Reason:  storage.SnapshotBeforeRevert,
		Expires: p.stamp().Add(storage.KeepDeleted),
	})
	g.updateRevert(func(r *storage.Revert) {
		r.Phase = storage.RevertSaving
		r.Fallback = cmp.Or(r.Fallback, fallback.ID)
	})
}

// revertObstacle returns why a revert that has not changed any data should be canceled, or "".
func (p *pass) revertObstacle(g *group) string {
	for _, v := range g.volumes {
		revert := v.state.Mirror.Revert
		report, serving := p.servingReport(v)

		switch {
		case p.isLost(v.owner()):
			return "node " + v.owner() + " is lost"
		case serving && !report.Snapshots.Has(revert.Target) && !v.movesToRevert():
			return "node " + v.owner() + " does not have the snapshot of " + v.claimName()
		case p.now.Sub(revert.Since) > revertStopTimeout:
			return fmt.Sprintf("the revert could not start within %s", revertStopTimeout)
		}
	}
	return ""
}

// awaitFallback starts to write once the present data is in a snapshot.
func (p *pass) awaitFallback(g *group) {
	for _, v := range g.volumes {
		mirror := v.state.Mirror
		revert := mirror.Revert
		fallback := mirror.Snapshot(revert.Fallback)

		switch {
		case revert.Fallback == revert.Target:
		case fallback != nil && fallback.Phase == storage.SnapshotPending:
			return
		case fallback != nil && fallback.Phase == storage.SnapshotReady:
		case revert.Required && fallback != nil && fallback.Epoch != mirror.Epoch:
			p.restartRevert(g) // the snapshot was only interrupted
			return
		case revert.Required:
			revert.Fallback = revert.Target
		default:
			problem := "cannot keep the present data in a snapshot"
			if failure := mirror.SnapshotFailure; failure != nil && failure.ID == revert.Fallback {
				problem += ": " + failure.Problem
			}
			p.cancelRevert(g, problem)
			return
		}
	}

	p.startWriting(g)
}

func (p *pass) startWriting(g *group) {
	attempt := p.term.UID()
	g.updateRevert(func(r *storage.Revert) {
		r.Phase = storage.RevertWriting
		r.Attempt = attempt
	})
}

// awaitWriteBack ends a revert once each primary has carried out the current attempt.
func (p *pass) awaitWriteBack(g *group) {
	revert := g.volumes[0].state.Mirror.Revert
	problem := ""
	anyMixed := false
	for _, v := range g.volumes {
		report, serving := p.servingReport(v)
		if !serving || report.Revert.ID != revert.Attempt {
			return
		}

		marked := len(report.Snapshots.Reverting) > 0
		switch {
		case report.Revert.Problem != "":
			problem = "node " + v.owner() + " cannot revert " + v.claimName() + ": " + report.Revert.Problem
			anyMixed = anyMixed || marked
		case marked:
			return // the next report is newer than the outcome
		}
	}

	switch {
	case problem == "" && revert.Undoing == "":
		p.endRevert(g, "")
	case problem == "":
		p.cancelRevert(g, revert.Undoing)
	case revert.Discard:
		p.retryDiscard(g, problem)
	case revert.Undoing == "" && !revert.Required:
		p.startAttempt(g, problem)
	case !p.mayRetryRevert(g, problem):
	case anyMixed || revert.Required:
		p.startAttempt(g, "")
	default:
		p.restartRevert(g) // the volume holds one state, but cannot return to the fallback
	}
}

// startAttempt has the primaries start again. If undoing gives a reason, they return to the data
// from before the revert.
func (p *pass) startAttempt(g *group, undoing string) {
	attempt := p.term.UID()
	g.updateRevert(func(r *storage.Revert) {
		r.Attempt = attempt
		r.Undoing = undoing
	})
}

// mayRetryRevert records why a revert can reach neither side, and reports whether it is time to try
// again.
func (p *pass) mayRetryRevert(g *group, problem string) bool {
	first := g.volumes[0]
	attempt := first.state.Mirror.Revert.Attempt
	problem += "; if that does not pass, restore a backup"
	g.updateRevert(func(r *storage.Revert) { r.Problem = problem })
	p.warnOnce(first, "RevertFailed", "the volume is unusable until a revert succeeds: "+problem)

	since := p.trackFailure(attempt, true)
	if remaining := revertRetryInterval - p.now.Sub(since); remaining > 0 {
		p.requeueAfter(remaining)
		return false
	}
	delete(p.memory.failingSince, attempt)
	return true
}

// restartRevert starts a revert again, with a new fallback for each volume that lacks one.
func (p *pass) restartRevert(g *group) {
	for _, v := range g.volumes {
		revert := v.state.Mirror.Revert
		revert.Phase = storage.RevertStopping
		revert.Undoing = ""

		report, _ := p.reports.primary(v)
		fallback := v.state.Mirror.Snapshot(revert.Fallback)
		kept := fallback != nil && fallback.Phase == storage.SnapshotReady && report.Snapshots.Has(fallback.ID)
		if !kept && revert.Fallback != revert.Target {
			revert.Fallback = ""
		}
	}
}

// cancelRevert ends a revert whose volumes have the data from before it.
func (p *pass) cancelRevert(g *group, problem string) {
	p.endRevert(g, problem+"; the data is as it was before")
}

// endRevert lets the Pods start again. problem is empty if the volumes have reached the target.
func (p *pass) endRevert(g *group, problem string) {
	for _, v := range g.volumes {
		mirror := v.state.Mirror
		revert := mirror.Revert
		result := &storage.RevertResult{Since: revert.Since, Request: revert.Request, Name: revert.Name, Problem: problem}
		mirror.Revert = nil
		mirror.LastRevert = result

		if problem != "" {
			p.event(v, corev1.EventTypeWarning, "RevertFailed", "did not revert to snapshot "+revert.Name+": "+problem)
			continue
		}

		if !revert.Required && !revert.EndsTrial { // a required revert is part of a failover
			v.state.DataReplaced = revert.Since
		}

		text := "returned the data to snapshot " + revert.Name
		if fallback := mirror.Snapshot(revert.Fallback); fallback != nil && revert.Fallback != revert.Target {
			result.SetAside = fallback.Name
			text += "; the newer data is in snapshot " + fallback.Name
		}
		if revert.Discard {
			text += "; the newer data was discarded"
		}
		p.event(v, corev1.EventTypeNormal, "VolumeReverted", text)
	}
}

// preparesRevert reports whether a volume has a revert that has not started to write.
func (v *volume) preparesRevert() bool {
	return v.state.Reverting() && v.state.Mirror.Revert.Phase != storage.RevertWriting
}

// revertNeeds reports whether a revert of the volume is in progress and depends on a snapshot.
func (v *volume) revertNeeds(id string) bool {
	revert := v.state.Mirror.Revert
	return revert != nil && (revert.Target == id || revert.Fallback == id)
}

// canContinueRevert reports whether the copy on a node could take over a volume's revert, if there
// is one. With the snapshot from before the revert, all volumes can always reach the same side.
func (v *volume) canContinueRevert(node string) bool {
	revert := v.state.Mirror.Revert
	switch {
	case revert == nil:
		return true
	case revert.Required:
		return false // the mirrors have copied a state that only the primary can repair
	case revert.Phase != storage.RevertWriting:
		return true
	}

	fallback := v.state.Mirror.Snapshot(revert.Fallback)
	return fallback != nil && slices.Contains(fallback.Nodes, node)
}

// nodeRevert returns the request for a volume's primary, or the zero value.
func (v *volume) nodeRevert() storage.NodeRevert {
	revert := v.state.Mirror.Revert
	switch {
	case revert != nil && revert.Phase == storage.RevertChecking:
		return storage.NodeRevert{Attempt: revert.Attempt, Target: revert.Target, Check: true}
	case revert == nil || revert.Phase != storage.RevertWriting:
		return storage.NodeRevert{}
	case revert.Undoing != "":
		return storage.NodeRevert{Attempt: revert.Attempt, Target: revert.Fallback, Fallback: revert.Fallback}
	}
	return storage.NodeRevert{Attempt: revert.Attempt, Target: revert.Target, Fallback: revert.Fallback}
}
