package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A snapshot is listed as pending first. That makes the primary take it and report the outcome.

const (
	// cutTimeout is how long a primary may take for a snapshot, including the Pods' hooks.
	cutTimeout = 30 * time.Minute
	// mirrorReportDelay is how long a snapshot that the primary has reported stays pending for the
	// mirrors' reports, so that it is first listed with all its nodes.
	mirrorReportDelay = time.Second
)

// TakeSnapshot requests a snapshot of a claim and the mirrored claims that its Pods also use.
func (c *Controller) TakeSnapshot(
	ctx context.Context, claim state.Key, req storage.SnapshotRequest,
) (plan storage.SnapshotPlan, err error) {
	if req.Name != "" && len(validation.IsDNS1123Label(req.Name)) > 0 {
		return plan, refuse(`use at most 63 lower-case letters, digits and dashes, such as "before-migration"`,
			"%q is not a valid name for a snapshot", req.Name)
	}

	err = c.handleSnapshotRequest(ctx, claim, req.Request, func(p *pass, v *volume) error {
		if err := p.checkNoTrial(v.group.volumes...); err != nil {
			return err
		}
		var err error
		plan, err = p.requestSnapshot(v, req)
		return err
	})
	return plan, err
}

func (p *pass) requestSnapshot(v *volume, req storage.SnapshotRequest) (storage.SnapshotPlan, error) {
	for _, snapshot := range v.state.Mirror.Snapshots {
		if req.Request != "" && snapshot.Request == req.Request {
			return p.snapshotPlan(v, snapshot), nil
		}
	}

	g := v.group.filter(func(other *volume) bool { return other.ownership.Mirrored && other.hasData() })
	if !g.contains(v) {
		return storage.SnapshotPlan{}, refuse("start a Pod that uses the claim, and try again",
			"%s has no data yet", v.claimName())
	}
	for _, member := range g.volumes {
		if err := p.checkIdle(member); err != nil {
			return storage.SnapshotPlan{}, err
		}
		if err := cmp.Or(member.checkUserLimit(), member.checkSlot()); err != nil {
			return storage.SnapshotPlan{}, err
		}
	}

	name := req.Name
	if name == "" {
		name = unusedName(g.volumes, timeName(p.now))
	}
	if other := namedIn(g.volumes, name); other != nil {
		return storage.SnapshotPlan{}, refuse("choose another name, or "+deleteSnapshotHint(other),
			"%s already has a snapshot named %s", other.claimName(), name)
	}

	snapshot := p.startCut(g.volumes, storage.Snapshot{Name: name, Reason: storage.SnapshotByUser, Request: req.Request})
	return p.snapshotPlan(v, snapshot), nil
}

func (p *pass) snapshotPlan(v *volume, snapshot storage.Snapshot) storage.SnapshotPlan {
	return storage.SnapshotPlan{
		ID:      snapshot.ID,
		Name:    snapshot.Name,
		Claims:  shortClaimNames(p.mirroredNamed(snapshot.Volumes)),
		LeftOut: shortClaimNames(v.group.directories()),
	}
}

// shortClaimNames returns the sorted names of the volumes' claims, without their namespace.
func shortClaimNames(volumes []*volume) []string {
	var names []string
	for _, v := range volumes {
		names = append(names, v.claimRef().Name)
	}
	slices.Sort(names)
	return names
}

func volumeNames(volumes []*volume) []string {
	var names []string
	for _, v := range volumes {
		names = append(names, v.pv.Name)
	}
	slices.Sort(names)
	return names
}

// hasData reports whether a mirrored volume has a file system.
func (v *volume) hasData() bool { return v.state.Mirror != nil && v.state.Mirror.Formatted }

// countSnapshots returns the number of snapshots that take up room in a volume's copies.
func (v *volume) countSnapshots() int {
	count := 0
	for _, snapshot := range v.state.Mirror.Snapshots {
		if snapshot.Phase != storage.SnapshotDeleted && snapshot.Reason != storage.SnapshotRetired {
			count++
		}
	}
	return count
}

// pendingSnapshot returns the snapshot that a volume's primary has been asked to take, or nil.
func (v *volume) pendingSnapshot() *storage.Snapshot {
	snapshots := v.state.Mirror.Snapshots
	for i := range snapshots {
		if snapshots[i].Phase == storage.SnapshotPending {
			return &snapshots[i]
		}
	}
	return nil
}

// startCut completes a description and adds it to the volumes as their pending snapshot.
func (p *pass) startCut(volumes []*volume, snapshot storage.Snapshot) storage.Snapshot {
	snapshot.ID = p.term.UID()
	snapshot.At = p.stamp()
	snapshot.Phase = storage.SnapshotPending
	snapshot.Volumes = volumeNames(volumes)

	for _, v := range volumes {
		mirror := v.state.Mirror
		snapshot.Epoch = mirror.Epoch
		mirror.Snapshots = append(mirror.Snapshots, snapshot)
	}
	return snapshot
}

// volumesListing returns the volumes of all groups that list a snapshot, in any phase.
func (p *pass) volumesListing(id string) []*volume {
	var volumes []*volume
	for _, v := range p.volumes {
		if v.ownership.Mirrored && v.state.Mirror != nil && v.state.Mirror.Snapshot(id) != nil {
			volumes = append(volumes, v)
		}
	}
	return volumes
}

// cutTogether returns those of a snapshot's Volumes that list it.
func (p *pass) cutTogether(snapshot *storage.Snapshot) []*volume {
	lacksIt := func(v *volume) bool { return v.state.Mirror.Snapshot(snapshot.ID) == nil }
	return slices.DeleteFunc(p.mirroredNamed(snapshot.Volumes), lacksIt)
}

// finishCut makes a volume's pending snapshot ready or abandons it, in all its volumes at once.
func (p *pass) finishCut(v *volume) {
	pending := v.pendingSnapshot()
	if pending == nil {
		return
	}
	id := pending.ID
	volumes := p.volumesListing(id)

	allTaken := true
	for _, member := range volumes {
		taken, failure := p.checkCut(member, member.state.Mirror.Snapshot(id))
		if failure.Problem != "" {
			p.abandonCut(volumes, id, failure)
			return
		}
		allTaken = allTaken && taken
	}
	if !allTaken && pending.Joint && !p.ctrl.jointCuts.has(id) {
		p.abandonCut(volumes, id, voidCut("a node has stopped waiting for the others, or the leader has changed"))
		return
	}
	if !allTaken || p.awaitsMirrorReports(volumes, id) {
		return
	}

	for _, member := range volumes {
		snapshot := member.state.Mirror.Snapshot(id)
		snapshot.Phase = storage.SnapshotReady
		snapshot.Epoch = 0
		snapshot.Joint = false
		snapshot.At = p.timeOfCut(member, id)
		snapshot.Nodes = p.nodesWith(member, snapshot)
		p.event(member, corev1.EventTypeNormal, "SnapshotTaken",
			"took snapshot "+snapshot.Name+" on "+strings.Join(snapshot.Nodes, ", "))
	}
}

// checkCut reports whether a volume's primary has taken a pending snapshot, or why it never will.
func (p *pass) checkCut(v *volume, snapshot *storage.Snapshot) (taken bool, failure storage.Outcome) {
	report, _ := p.reports.primary(v)
	reported := report.Cut.ID == snapshot.ID
	owner := v.owner()

	switch {
	case snapshot.Phase == storage.SnapshotDeleted:
		return false, failedCut("the snapshot was deleted")
	case snapshot.Epoch != v.state.Mirror.Epoch:
		return false, voidCut(v.claimName() + " failed over or was restarted meanwhile")
	case p.isLost(owner):
		return false, voidCut("node " + owner + " is lost")
	case snapshot.Joint && !reported && !p.isReady(owner): // the other nodes wait between their hooks
		return false, voidCut("node " + owner + " is not ready")
	case reported && report.Cut.Problem != "":
		return false, storage.Outcome{Problem: "node " + owner + ": " + report.Cut.Problem, Void: report.Cut.Void}
	case reported && report.Snapshots.Known && !report.Snapshots.Has(snapshot.ID):
		return false, failedCut("node " + owner + " has dropped it at once: " + p.lossCause(v, owner, snapshot.ID))
	case p.now.Sub(snapshot.At) > cutTimeout:
		return false, failedCut(fmt.Sprintf("node %s has not taken it within %s", owner, cutTimeout))
	}
	return reported && report.Snapshots.Known, storage.Outcome{}
}

func failedCut(problem string) storage.Outcome { return storage.Outcome{Problem: problem} }
func voidCut(problem string) storage.Outcome   { return storage.Outcome{Problem: problem, Void: true} }

// awaitsMirrorReports reports whether a mirror in sync is about to report a new snapshot.
func (p *pass) awaitsMirrorReports(volumes []*volume, id string) bool {
	unreported := false
	for _, v := range volumes {
		for _, member := range v.state.Mirror.Members {
			report, _ := p.reports.member(v, member)
			decided := report.Snapshots.Has(id) || p.lossCause(v, member.Node, id) != ""
			if member.InSync && !decided {
				unreported = true
			}
		}
	}

	since := p.trackFailure(id, unreported)
	if remaining := mirrorReportDelay - p.now.Sub(since); unreported && remaining > 0 {
		p.requeueAfter(remaining)
		return true
	}
	delete(p.memory.failingSince, id)
	return false
}

// timeOfCut returns when a volume's primary has taken a snapshot, which is after the Pods' hooks.
func (p *pass) timeOfCut(v *volume, id string) time.Time {
	report, _ := p.reports.primary(v)
	for _, snapshot := range report.Snapshots.List {
		if snapshot.ID == id {
			return snapshot.Time.UTC().Truncate(time.Millisecond)
		}
	}
	return p.stamp()
}

// abandonCut deletes a pending snapshot, which some copies may have taken.
func (p *pass) abandonCut(volumes []*volume, id string, failure storage.Outcome) {
	delete(p.memory.failingSince, id)

	for _, v := range volumes {
		mirror := v.state.Mirror
		snapshot := mirror.Snapshot(id)
		p.markDeleted(snapshot)
		mirror.SnapshotFailure = &storage.SnapshotFailure{ID: id, Request: snapshot.Request, Problem: failure.Problem, Void: failure.Void}
		p.event(v, corev1.EventTypeWarning, "SnapshotFailed", "cannot take snapshot "+snapshot.Name+": "+failure.Problem)
	}
}

// nodeCut returns the request for a volume's primary, or the zero value.
func (v *volume) nodeCut() storage.NodeCut {
	if pending := v.pendingSnapshot(); pending != nil {
		return storage.NodeCut{ID: pending.ID, Epoch: pending.Epoch, Joint: pending.Joint}
	}
	return storage.NodeCut{}
}
