package snapshots

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A snapshot is listed as pending first. That makes the primary take it and report the outcome.

const (
	// cutTimeout is how long a primary may take for a snapshot, including the Pods' hooks.
	cutTimeout = 30 * time.Minute
	// mirrorReportDelay is how long a snapshot that the primary has reported stays pending for the
	// mirrors' reports, so that it is first listed with all its nodes.
	mirrorReportDelay = time.Second
)

// Request starts a user's snapshot of v and the mirrored volumes of its group. A repeated
// request returns the snapshot that it has started.
func (m *Manager) Request(v *model.Volume, req storage.SnapshotRequest) (storage.SnapshotPlan, error) {
	for _, snapshot := range v.State.Mirror.Snapshots {
		if req.Request != "" && snapshot.Request == req.Request {
			return m.snapshotPlan(v, snapshot), nil
		}
	}

	g := v.Group.Filter(func(other *model.Volume) bool { return other.Ownership.Mirrored && other.HasData() })
	if !g.Contains(v) {
		return storage.SnapshotPlan{}, refuse.Errorf("start a Pod that uses the claim, and try again",
			"%s has no data yet", v.ClaimName())
	}
	for _, member := range g.Volumes {
		if err := m.checkIdle(member); err != nil {
			return storage.SnapshotPlan{}, err
		}
		if err := cmp.Or(checkUserLimit(member), checkSlot(member)); err != nil {
			return storage.SnapshotPlan{}, err
		}
	}

	name := req.Name
	if name == "" {
		name = UnusedName(g.Volumes, storage.TimeName(m.View.Now))
	}
	if other := namedIn(g.Volumes, name); other != nil {
		return storage.SnapshotPlan{}, refuse.Errorf("choose another name, or "+refuse.DeleteSnapshotHint(other),
			"%s already has a snapshot named %s", other.ClaimName(), name)
	}

	snapshot := m.StartCut(g.Volumes, storage.Snapshot{Name: name, Reason: storage.SnapshotByUser, Request: req.Request})
	return m.snapshotPlan(v, snapshot), nil
}

func (m *Manager) snapshotPlan(v *model.Volume, snapshot storage.Snapshot) storage.SnapshotPlan {
	return storage.SnapshotPlan{
		ID:      snapshot.ID,
		Name:    snapshot.Name,
		Claims:  model.ShortClaimNames(m.View.MirroredNamed(snapshot.Volumes)),
		LeftOut: model.ShortClaimNames(v.Group.Directories()),
	}
}

// StartCut completes a description and adds it to the volumes as their pending snapshot.
func (m *Manager) StartCut(volumes []*model.Volume, snapshot storage.Snapshot) storage.Snapshot {
	snapshot.ID = m.Txn.NewUID()
	snapshot.At = m.View.Stamp()
	snapshot.Phase = storage.SnapshotPending
	snapshot.Volumes = model.VolumeNames(volumes)

	for _, v := range volumes {
		mirror := v.State.Mirror
		snapshot.Epoch = mirror.Epoch
		mirror.Snapshots = append(mirror.Snapshots, snapshot)
	}
	return snapshot
}

// finishCut makes a volume's pending snapshot ready or abandons it, in all its volumes at once.
func (m *Manager) finishCut(v *model.Volume) {
	pending := v.PendingSnapshot()
	if pending == nil {
		return
	}
	id := pending.ID
	volumes := m.View.VolumesListing(id)

	allTaken := true
	for _, member := range volumes {
		taken, failure := m.checkCut(member, member.State.Mirror.Snapshot(id))
		if failure.Problem != "" {
			m.abandonCut(volumes, id, failure)
			return
		}
		allTaken = allTaken && taken
	}
	if !allTaken && pending.Joint && !m.Barriers.has(id) {
		m.abandonCut(volumes, id, voidCut("a node has stopped waiting for the others, or the leader has changed"))
		return
	}
	if !allTaken || m.awaitsMirrorReports(volumes, id) {
		return
	}

	for _, member := range volumes {
		snapshot := member.State.Mirror.Snapshot(id)
		snapshot.Phase = storage.SnapshotReady
		snapshot.Epoch = 0
		snapshot.Joint = false
		snapshot.At = m.timeOfCut(member, id)
		snapshot.Nodes = m.nodesWith(member, snapshot)
		m.Txn.Event(member, corev1.EventTypeNormal, "SnapshotTaken",
			"took snapshot "+snapshot.Name+" on "+strings.Join(snapshot.Nodes, ", "))
	}
}

// checkCut reports whether a volume's primary has taken a pending snapshot, or why it never will.
func (m *Manager) checkCut(v *model.Volume, snapshot *storage.Snapshot) (taken bool, failure storage.Outcome) {
	report, _ := m.View.Reports.Primary(v)
	reported := report.Cut.ID == snapshot.ID
	owner := v.Owner()

	switch {
	case snapshot.Phase == storage.SnapshotDeleted:
		return false, failedCut("the snapshot was deleted")
	case snapshot.Epoch != v.State.Mirror.Epoch:
		return false, voidCut(v.ClaimName() + " failed over or was restarted meanwhile")
	case m.View.IsLost(owner):
		return false, voidCut("node " + owner + " is lost")
	case snapshot.Joint && !reported && !m.View.IsReady(owner): // the other nodes wait between their hooks
		return false, voidCut("node " + owner + " is not ready")
	case reported && report.Cut.Problem != "":
		return false, storage.Outcome{Problem: "node " + owner + ": " + report.Cut.Problem, Void: report.Cut.Void}
	case reported && report.Snapshots.Known && !report.Snapshots.Has(snapshot.ID):
		return false, failedCut("node " + owner + " has dropped it at once: " + m.lossCause(v, owner, snapshot.ID))
	case m.View.Now.Sub(snapshot.At) > cutTimeout:
		return false, failedCut(fmt.Sprintf("node %s has not taken it within %s", owner, cutTimeout))
	}
	return reported && report.Snapshots.Known, storage.Outcome{}
}

func failedCut(problem string) storage.Outcome { return storage.Outcome{Problem: problem} }

func voidCut(problem string) storage.Outcome { return storage.Outcome{Problem: problem, Void: true} }

// awaitsMirrorReports reports whether a mirror in sync is about to report a new snapshot.
func (m *Manager) awaitsMirrorReports(volumes []*model.Volume, id string) bool {
	unreported := false
	for _, v := range volumes {
		for _, member := range v.State.Mirror.Members {
			report, _ := m.View.Reports.Member(v, member)
			decided := report.Snapshots.Has(id) || m.lossCause(v, member.Node, id) != ""
			if member.InSync && !decided {
				unreported = true
			}
		}
	}

	since := m.Txn.TrackFailure(id, unreported)
	if remaining := mirrorReportDelay - m.View.Now.Sub(since); unreported && remaining > 0 {
		m.Txn.RequeueAfter(remaining)
		return true
	}
	m.Txn.ClearFailure(id)
	return false
}

// timeOfCut returns when a volume's primary has taken a snapshot, which is after the Pods' hooks.
func (m *Manager) timeOfCut(v *model.Volume, id string) time.Time {
	report, _ := m.View.Reports.Primary(v)
	for _, snapshot := range report.Snapshots.List {
		if snapshot.ID == id {
			return snapshot.Time.UTC().Truncate(time.Millisecond)
		}
	}
	return m.View.Stamp()
}

// abandonCut deletes a pending snapshot, which some copies may have taken.
func (m *Manager) abandonCut(volumes []*model.Volume, id string, failure storage.Outcome) {
	m.Txn.ClearFailure(id)

	for _, v := range volumes {
		mirror := v.State.Mirror
		snapshot := mirror.Snapshot(id)
		m.MarkDeleted(snapshot)
		mirror.SnapshotFailure = &storage.SnapshotFailure{ID: id, Request: snapshot.Request, Problem: failure.Problem, Void: failure.Void}
		m.Txn.Event(v, corev1.EventTypeWarning, "SnapshotFailed", "cannot take snapshot "+snapshot.Name+": "+failure.Problem)
	}
}
