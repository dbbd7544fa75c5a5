// Package snapshots keeps the list of each mirrored volume's snapshots. It takes snapshots for users
// and releases, follows the nodes' reports, and deletes those that are no longer needed.
//
// Each copy owns its snapshots, and the leader's list follows the nodes' reports. A node deletes a
// snapshot only if the list marks it as deleted, never because the list lacks it: the list may be
// from a former leader, or from before a recovery.
package snapshots

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A Manager changes the lists of snapshots in one pass.
type Manager struct {
	View     *view.View
	Txn      *txn.Txn
	Memory   *Memory
	Barriers *Barriers

	Placement Placement
}

// Placement chooses the nodes of replicas; see package placement.
type Placement interface {
	Healthy(v *model.Volume, replica storage.VolumeReplica) bool
}

// A Memory is the state that one pass leaves to the next without storing it.
type Memory struct {
	idleTransfers map[string]idleTransfer // by volume ID
}

// NewMemory returns the memory of a new term.
func NewMemory() *Memory { return &Memory{idleTransfers: map[string]idleTransfer{}} }

const (
	// keepDeletedRecord is how long the list remembers a deleted snapshot that no node has reported.
	// A report that arrives later makes the snapshot appear again.
	keepDeletedRecord = 10 * time.Minute
	// These limit what nodes can add to a volume's lists, which are stored in Raft.
	maxListed      = 3 * mirrorstate.MaxSnapshots
	maxIDLength    = 64
	maxCauseLength = 200
)

// Track updates a volume's list of snapshots.
func (m *Manager) Track(v *model.Volume) error {
	if !m.View.SupportsSnapshots(v) {
		return nil
	}
	mirror := v.State.Mirror

	m.adoptSnapshots(v)
	m.finishCut(v)

	var kept []storage.Snapshot
	for _, snapshot := range mirror.Snapshots {
		if m.updateSnapshot(v, &snapshot) {
			kept = append(kept, snapshot)
		}
	}
	mirror.Snapshots = kept
	m.freeSlots(v)
	m.trackTransfer(v)

	mirror.LostSnapshots = slices.DeleteFunc(mirror.LostSnapshots, func(lost storage.LostSnapshot) bool {
		foundAgain := mirror.Snapshot(lost.ID) != nil
		return foundAgain || m.View.Now.Sub(lost.At) > storage.KeepLostSnapshot
	})

	if len(mirror.InSync()) == len(mirror.Members) {
		mirror.UnsafeResync = false
	}
	return nil
}

// updateSnapshot updates the nodes and the phase of a snapshot. It reports whether the snapshot
// stays in the list.
func (m *Manager) updateSnapshot(v *model.Volume, snapshot *storage.Snapshot) (keep bool) {
	before := snapshot.Nodes
	snapshot.Nodes = m.nodesWith(v, snapshot)
	expired := !snapshot.Expires.IsZero() && m.View.Now.After(snapshot.Expires)

	switch snapshot.Phase {
	case storage.SnapshotPending:
		return true
	case storage.SnapshotDeleted:
		// The record outlasts the last sign of the snapshot, because reports arrive in any order.
		needed := len(snapshot.Nodes) > 0 || m.mayReappear(v, snapshot)
		if needed && snapshot.Expires.Sub(m.View.Now) < keepDeletedRecord/2 {
			m.MarkDeleted(snapshot)
		}
		return needed || !expired
	}

	if expired && !v.RevertNeeds(snapshot.ID) {
		m.MarkDeleted(snapshot)
		m.Txn.Event(v, corev1.EventTypeNormal, "SnapshotExpired", "deleted snapshot "+snapshot.Name+" because it has expired")
		return true
	}

	for _, node := range before {
		if !slices.Contains(snapshot.Nodes, node) {
			m.announceLoss(v, snapshot, node)
		}
	}
	return len(snapshot.Nodes) > 0
}

// nodesWith returns the nodes that have a snapshot. A node without a report keeps its last state.
func (m *Manager) nodesWith(v *model.Volume, snapshot *storage.Snapshot) []string {
	var nodes []string
	for _, node := range m.View.NodeNames() {
		has, known := m.hasSnapshot(v, node, snapshot)
		if has || (!known && slices.Contains(snapshot.Nodes, node)) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

func (m *Manager) hasSnapshot(v *model.Volume, node string, snapshot *storage.Snapshot) (has, known bool) {
	if snapshot.Reason == storage.SnapshotRetired {
		retired, reported := m.View.Reports.RetiredCopies(node, v.ID())
		isIt := func(c storage.RetiredCopy) bool { return c.ID == snapshot.ID }
		return slices.ContainsFunc(retired, isIt), reported
	}

	member := v.State.Mirror.On(node)
	if member.Image == "" {
		return false, true
	}
	report, _ := m.View.Reports.Member(v, member)
	return report.Snapshots.Has(snapshot.ID), report.Snapshots.Known
}

// announceLoss records that a node no longer has a snapshot. A copy that was replaced in the
// ordinary way is worth a warning only if it was the last with the snapshot.
func (m *Manager) announceLoss(v *model.Volume, snapshot *storage.Snapshot, node string) {
	cause := m.lossCause(v, node, snapshot.ID)
	if cause == "" && len(snapshot.Nodes) > 0 {
		return
	}
	if cause == "" {
		cause = "its copy of the volume was removed or replaced"
	}

	text := fmt.Sprintf("node %s has dropped snapshot %s: %s; ", node, snapshot.Name, cause)
	if len(snapshot.Nodes) > 0 {
		text += "it remains on " + strings.Join(snapshot.Nodes, ", ")
	} else {
		text += "no other node has it"
		m.recordLoss(v, snapshot, node, cause)
	}
	m.Txn.Event(v, corev1.EventTypeWarning, "SnapshotLost", text)
}

// recordLoss adds a snapshot to the lost ones, which status reports.
func (m *Manager) recordLoss(v *model.Volume, snapshot *storage.Snapshot, node, cause string) {
	mirror := v.State.Mirror
	if slices.ContainsFunc(mirror.LostSnapshots, func(lost storage.LostSnapshot) bool { return lost.ID == snapshot.ID }) {
		return // several nodes have dropped it since the last pass
	}

	mirror.LostSnapshots = append(mirror.LostSnapshots, storage.LostSnapshot{
		ID:    snapshot.ID,
		Name:  snapshot.Name,
		Node:  node,
		Cause: fmt.Sprintf("%.*s", maxCauseLength, cause),
		At:    m.View.Stamp(),
	})
	if len(mirror.LostSnapshots) > maxListed {
		mirror.LostSnapshots = mirror.LostSnapshots[1:]
	}
}

// lossCause returns why a node has reported that it dropped a snapshot, or "".
func (m *Manager) lossCause(v *model.Volume, node, id string) string {
	report, _ := m.View.Reports.Member(v, v.State.Mirror.On(node))
	for _, lost := range report.Snapshots.Lost {
		if lost.ID == id {
			return lost.Cause
		}
	}
	return ""
}

// MarkDeleted requests that the nodes delete a snapshot.
func (m *Manager) MarkDeleted(snapshot *storage.Snapshot) {
	snapshot.Phase = storage.SnapshotDeleted
	snapshot.Expires = m.View.Stamp().Add(keepDeletedRecord)
}

// adoptSnapshots lists the snapshots and retired copies that only the nodes know of.
func (m *Manager) adoptSnapshots(v *model.Volume) {
	for _, member := range v.State.Mirror.Members {
		report, _ := m.View.Reports.Member(v, member)
		for _, found := range report.Snapshots.List {
			if !mirrorstate.IsResyncSnapshot(found.ID) {
				m.adoptSnapshot(v, member.Node, found.ID, found.Time, reasonOf(found.ID))
			}
		}
	}

	for _, node := range m.View.NodeNames() {
		retired, _ := m.View.Reports.RetiredCopies(node, v.ID())
		for _, c := range retired {
			m.adoptSnapshot(v, node, c.ID, c.At, storage.SnapshotRetired)
		}
	}
}

func reasonOf(id string) storage.SnapshotReason {
	switch {
	case strings.HasPrefix(id, mirrorstate.ScrubPrefix):
		return storage.SnapshotBeforeScrub
	case strings.HasPrefix(id, mirrorstate.ResizePrefix):
		return storage.SnapshotBeforeResize
	}
	return storage.SnapshotFound
}

func (m *Manager) adoptSnapshot(v *model.Volume, node, id string, at time.Time, reason storage.SnapshotReason) {
	mirror := v.State.Mirror
	if mirror.Snapshot(id) != nil || len(mirror.Snapshots) >= maxListed || len(id) > maxIDLength {
		return
	}

	snapshot := storage.Snapshot{
		ID:      id,
		Name:    UnusedName([]*model.Volume{v}, string(reason)+"-"+storage.TimeName(at)),
		At:      at.UTC().Truncate(time.Millisecond),
		Reason:  reason,
		Phase:   storage.SnapshotReady,
		Volumes: []string{v.PV.Name},
		Nodes:   []string{node},
		Expires: m.View.Stamp().Add(storage.KeepDeleted),
	}
	if reason == storage.SnapshotRetired {
		snapshot.Expires = snapshot.At.Add(storage.KeepDeleted) // the node removes it then
	}

	if reason == storage.SnapshotFound && m.predatesRecovery(at) {
		snapshot.Expires = time.Time{}
	}

	if reason == storage.SnapshotFound {
		m.joinOtherVolumes(&snapshot)
	}

	mirror.Snapshots = append(mirror.Snapshots, snapshot)
	slices.SortStableFunc(mirror.Snapshots, func(a, b storage.Snapshot) int { return a.At.Compare(b.At) })
	m.announceAdoption(v, node, snapshot)
}

// predatesRecovery reports whether a time is before the last recovery from damaged Raft files. A user may have
// kept a snapshot from then, or it may have the only copy of the data from before a revert.
func (m *Manager) predatesRecovery(at time.Time) bool {
	last, _ := object.LastRecovery(m.View.Store) // status reports the error
	return last != nil && at.Before(last.At.Add(time.Second))
}

// joinOtherVolumes restores the link between a found snapshot and its parts in other volumes.
func (m *Manager) joinOtherVolumes(snapshot *storage.Snapshot) {
	var parts []*storage.Snapshot
	for _, other := range m.View.Volumes {
		if other.State.Mirror == nil {
			continue
		}
		if part := other.State.Mirror.Snapshot(snapshot.ID); part != nil {
			parts = append(parts, part)
			snapshot.Volumes = append(snapshot.Volumes, other.PV.Name)
		}
	}

	slices.Sort(snapshot.Volumes)
	for _, part := range parts {
		part.Volumes = snapshot.Volumes
	}
}

func (m *Manager) announceAdoption(v *model.Volume, node string, snapshot storage.Snapshot) {
	eventType := corev1.EventTypeWarning
	var content string
	switch snapshot.Reason {
	case storage.SnapshotBeforeScrub:
		content = "a scrub found that the mirror on " + node + " differed from the primary, and overwrote it; its earlier data"
	case storage.SnapshotRetired:
		content = "the former copy on " + node + " may have writes that the volume lacks; it"
	case storage.SnapshotBeforeResize:
		eventType = corev1.EventTypeNormal
		content = "the data from before the file system was grown"
	default:
		content = "node " + node + " has a snapshot that the cluster had no record of; it"
	}

	until := model.FormatTime(snapshot.Expires)
	if snapshot.KeptByUser() {
		until = "a user deletes it"
	}

	claim := v.ClaimRef()
	m.Txn.Event(v, eventType, "SnapshotKept", fmt.Sprintf(
		`%s is kept as snapshot %s until %s; read it with "skein cp -n %s %s@%s:. DIRECTORY"`,
		content, snapshot.Name, until, claim.Namespace, claim.Name, snapshot.Name))
}

// UnusedName returns name, with a suffix if one of the volumes has a snapshot of that name.
func UnusedName(volumes []*model.Volume, name string) string {
	candidate := name
	for n := 2; namedIn(volumes, candidate) != nil; n++ {
		candidate = fmt.Sprintf("%s-%d", name, n)
	}
	return candidate
}

// namedIn returns one of the volumes that has a snapshot with a name, or nil.
func namedIn(volumes []*model.Volume, name string) *model.Volume {
	for _, v := range volumes {
		if v.State.Mirror.SnapshotNamed(name) != nil {
			return v
		}
	}
	return nil
}

// ForgetSnapshotsElsewhere records that only one node still has a copy of a volume, as after a
// forced failover.
func (m *Manager) ForgetSnapshotsElsewhere(v *model.Volume, node string) {
	mirror := v.State.Mirror
	for i := range mirror.Snapshots {
		snapshot := &mirror.Snapshots[i]
		if snapshot.Reason == storage.SnapshotRetired || len(snapshot.Nodes) == 0 {
			continue
		}

		last := snapshot.Nodes[0]
		snapshot.Nodes = slices.DeleteFunc(snapshot.Nodes, func(other string) bool { return other != node })
		if len(snapshot.Nodes) == 0 && snapshot.Phase == storage.SnapshotReady {
			m.announceLoss(v, snapshot, last)
		}
	}
}
