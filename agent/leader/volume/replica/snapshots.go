package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Each copy owns its snapshots, and the leader's list follows the nodes' reports. A node deletes a
// snapshot only if the list marks it as deleted, never because the list lacks it: the list may be
// from a former leader, or from before a recovery.

const (
	// keepDeletedRecord is how long the list remembers a deleted snapshot that no node has reported.
	// A report that arrives later makes the snapshot appear again.
	keepDeletedRecord = 10 * time.Minute
	// These limit what nodes can add to a volume's lists, which are stored in Raft.
	maxListed      = 3 * mirrorstate.MaxSnapshots
	maxIDLength    = 64
	maxCauseLength = 200
)

// supportsSnapshots reports whether a volume's list of snapshots can be maintained.
func (p *pass) supportsSnapshots(v *volume) bool {
	return v.ownership.Mirrored && p.ctrl.confirmed(v)
}

// trackSnapshots updates a volume's list of snapshots.
func (p *pass) trackSnapshots(v *volume) error {
	if !p.supportsSnapshots(v) {
		return nil
	}
	mirror := v.state.Mirror

	p.adoptSnapshots(v)
	p.finishCut(v)

	var kept []storage.Snapshot
	for _, snapshot := range mirror.Snapshots {
		if p.updateSnapshot(v, &snapshot) {
			kept = append(kept, snapshot)
		}
	}
	mirror.Snapshots = kept
	p.freeSlots(v)
	p.trackTransfer(v)

	mirror.LostSnapshots = slices.DeleteFunc(mirror.LostSnapshots, func(lost storage.LostSnapshot) bool {
		foundAgain := mirror.Snapshot(lost.ID) != nil
		return foundAgain || p.now.Sub(lost.At) > storage.KeepLostSnapshot
	})

	if len(mirror.InSync()) == len(mirror.Members) {
		mirror.UnsafeResync = false
	}
	return nil
}

// updateSnapshot updates the nodes and the phase of a snapshot. It reports whether the snapshot
// stays in the list.
func (p *pass) updateSnapshot(v *volume, snapshot *storage.Snapshot) (keep bool) {
	before := snapshot.Nodes
	snapshot.Nodes = p.nodesWith(v, snapshot)
	expired := !snapshot.Expires.IsZero() && p.now.After(snapshot.Expires)

	switch snapshot.Phase {
	case storage.SnapshotPending:
		return true
	case storage.SnapshotDeleted:
		// The record outlasts the last sign of the snapshot, because reports arrive in any order.
		needed := len(snapshot.Nodes) > 0 || p.mayReappear(v, snapshot)
		if needed && snapshot.Expires.Sub(p.now) < keepDeletedRecord/2 {
			p.markDeleted(snapshot)
		}
		return needed || !expired
	}

	if expired && !v.revertNeeds(snapshot.ID) {
		p.markDeleted(snapshot)
		p.event(v, corev1.EventTypeNormal, "SnapshotExpired", "deleted snapshot "+snapshot.Name+" because it has expired")
		return true
	}

	for _, node := range before {
		if !slices.Contains(snapshot.Nodes, node) {
			p.announceLoss(v, snapshot, node)
		}
	}
	return len(snapshot.Nodes) > 0
}

// nodesWith returns the nodes that have a snapshot. A node without a report keeps its last state.
func (p *pass) nodesWith(v *volume, snapshot *storage.Snapshot) []string {
	var nodes []string
	for _, node := range p.nodeNames() {
		has, known := p.hasSnapshot(v, node, snapshot)
		if has || (!known && slices.Contains(snapshot.Nodes, node)) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

func (p *pass) hasSnapshot(v *volume, node string, snapshot *storage.Snapshot) (has, known bool) {
	if snapshot.Reason == storage.SnapshotRetired {
		retired, reported := p.reports.retiredCopies(node, v.id())
		isIt := func(c storage.RetiredCopy) bool { return c.ID == snapshot.ID }
		return slices.ContainsFunc(retired, isIt), reported
	}

	member := v.state.Mirror.On(node)
	if member.Image == "" {
		return false, true
	}
	report, _ := p.reports.member(v, member)
	return report.Snapshots.Has(snapshot.ID), report.Snapshots.Known
}

// announceLoss records that a node no longer has a snapshot. A copy that was replaced in the
// ordinary way is worth a warning only if it was the last with the snapshot.
func (p *pass) announceLoss(v *volume, snapshot *storage.Snapshot, node string) {
	cause := p.lossCause(v, node, snapshot.ID)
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
		p.recordLoss(v, snapshot, node, cause)
	}
	p.event(v, corev1.EventTypeWarning, "SnapshotLost", text)
}

// recordLoss adds a snapshot to the lost ones, which status reports.
func (p *pass) recordLoss(v *volume, snapshot *storage.Snapshot, node, cause string) {
	mirror := v.state.Mirror
	if slices.ContainsFunc(mirror.LostSnapshots, func(lost storage.LostSnapshot) bool { return lost.ID == snapshot.ID }) {
		return // several nodes have dropped it since the last pass
	}

	mirror.LostSnapshots = append(mirror.LostSnapshots, storage.LostSnapshot{
		ID:    snapshot.ID,
		Name:  snapshot.Name,
		Node:  node,
		Cause: fmt.Sprintf("%.*s", maxCauseLength, cause),
		At:    p.stamp(),
	})
	if len(mirror.LostSnapshots) > maxListed {
		mirror.LostSnapshots = mirror.LostSnapshots[1:]
	}
}

// lossCause returns why a node has reported that it dropped a snapshot, or "".
func (p *pass) lossCause(v *volume, node, id string) string {
	report, _ := p.reports.member(v, v.state.Mirror.On(node))
	for _, lost := range report.Snapshots.Lost {
		if lost.ID == id {
			return lost.Cause
		}
	}
	return ""
}

func (p *pass) markDeleted(snapshot *storage.Snapshot) {
	snapshot.Phase = storage.SnapshotDeleted
	snapshot.Expires = p.stamp().Add(keepDeletedRecord)
}

// stamp returns the time of the pass as it is stored.
func (p *pass) stamp() time.Time { return p.now.UTC().Truncate(time.Millisecond) }

// adoptSnapshots lists the snapshots and retired copies that only the nodes know of.
func (p *pass) adoptSnapshots(v *volume) {
	for _, member := range v.state.Mirror.Members {
		report, _ := p.reports.member(v, member)
		for _, found := range report.Snapshots.List {
			if !mirrorstate.IsResyncSnapshot(found.ID) {
				p.adoptSnapshot(v, member.Node, found.ID, found.Time, reasonOf(found.ID))
			}
		}
	}

	for _, node := range p.nodeNames() {
		retired, _ := p.reports.retiredCopies(node, v.id())
		for _, c := range retired {
			p.adoptSnapshot(v, node, c.ID, c.At, storage.SnapshotRetired)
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

func (p *pass) adoptSnapshot(v *volume, node, id string, at time.Time, reason storage.SnapshotReason) {
	mirror := v.state.Mirror
	if mirror.Snapshot(id) != nil || len(mirror.Snapshots) >= maxListed || len(id) > maxIDLength {
		return
	}

	snapshot := storage.Snapshot{
		ID:      id,
		Name:    unusedName([]*volume{v}, string(reason)+"-"+timeName(at)),
		At:      at.UTC().Truncate(time.Millisecond),
		Reason:  reason,
		Phase:   storage.SnapshotReady,
		Volumes: []string{v.pv.Name},
		Nodes:   []string{node},
		Expires: p.stamp().Add(storage.KeepDeleted),
	}
	if reason == storage.SnapshotRetired {
		snapshot.Expires = snapshot.At.Add(storage.KeepDeleted) // the node removes it then
	}

	if reason == storage.SnapshotFound && p.predatesRecovery(at) {
		snapshot.Expires = time.Time{}
	}

	if reason == storage.SnapshotFound {
		p.joinOtherVolumes(&snapshot)
	}

	mirror.Snapshots = append(mirror.Snapshots, snapshot)
	slices.SortStableFunc(mirror.Snapshots, func(a, b storage.Snapshot) int { return a.At.Compare(b.At) })
	p.announceAdoption(v, node, snapshot)
}

// predatesRecovery reports whether a time is before the last recovery from damaged Raft files. A user may have
// kept a snapshot from then, or it may have the only copy of the data from before a revert.
func (p *pass) predatesRecovery(at time.Time) bool {
	last, _ := object.LastRecovery(p.term.Store) // status reports the error
	return last != nil && at.Before(last.At.Add(time.Second))
}

// joinOtherVolumes restores the link between a found snapshot and its parts in other volumes.
func (p *pass) joinOtherVolumes(snapshot *storage.Snapshot) {
	var parts []*storage.Snapshot
	for _, other := range p.volumes {
		if other.state.Mirror == nil {
			continue
		}
		if part := other.state.Mirror.Snapshot(snapshot.ID); part != nil {
			parts = append(parts, part)
			snapshot.Volumes = append(snapshot.Volumes, other.pv.Name)
		}
	}

	slices.Sort(snapshot.Volumes)
	for _, part := range parts {
		part.Volumes = snapshot.Volumes
	}
}

func (p *pass) announceAdoption(v *volume, node string, snapshot storage.Snapshot) {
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

	until := formatTime(snapshot.Expires)
	if snapshot.KeptByUser() {
		until = "a user deletes it"
	}

	claim := v.claimRef()
	p.event(v, eventType, "SnapshotKept", fmt.Sprintf(
		`%s is kept as snapshot %s until %s; read it with "skein cp -n %s %s@%s:. DIRECTORY"`,
		content, snapshot.Name, until, claim.Namespace, claim.Name, snapshot.Name))
}

// timeName returns the default name of a snapshot.
func timeName(at time.Time) string { return at.UTC().Format("20060102-150405") }

// unusedName returns name, with a suffix if one of the volumes has a snapshot of that name.
func unusedName(volumes []*volume, name string) string {
	candidate := name
	for n := 2; namedIn(volumes, candidate) != nil; n++ {
		candidate = fmt.Sprintf("%s-%d", name, n)
	}
	return candidate
}

// namedIn returns one of the volumes that has a snapshot with a name, or nil.
func namedIn(volumes []*volume, name string) *volume {
	for _, v := range volumes {
		if v.state.Mirror.SnapshotNamed(name) != nil {
			return v
		}
	}
	return nil
}

// mirroredNamed returns the mirrored volumes among those with the given names.
func (p *pass) mirroredNamed(names []string) []*volume {
	var found []*volume
	for _, v := range p.volumes {
		if v.ownership.Mirrored && v.state.Mirror != nil && slices.Contains(names, v.pv.Name) {
			found = append(found, v)
		}
	}
	return found
}

// forgetSnapshotsElsewhere records that only one node still has a copy of a volume, as after a
// forced failover.
func (p *pass) forgetSnapshotsElsewhere(v *volume, node string) {
	mirror := v.state.Mirror
	for i := range mirror.Snapshots {
		snapshot := &mirror.Snapshots[i]
		if snapshot.Reason == storage.SnapshotRetired || len(snapshot.Nodes) == 0 {
			continue
		}

		last := snapshot.Nodes[0]
		snapshot.Nodes = slices.DeleteFunc(snapshot.Nodes, func(other string) bool { return other != node })
		if len(snapshot.Nodes) == 0 && snapshot.Phase == storage.SnapshotReady {
			p.announceLoss(v, snapshot, last)
		}
	}
}

// unneededSnapshots returns the IDs of the snapshots and retired copies in a node's report that the
// node should delete, by volume ID. It considers the snapshots of only some of the report's copies.
func (c *Controller) unneededSnapshots(node string, report storage.MirrorReport, copies []storage.MirrorCopy) map[string][]string {
	unneeded := map[string][]string{}
	addIfDeleted := func(v *volume, id string) {
		if snapshot := v.state.Mirror.Snapshot(id); snapshot != nil && snapshot.Phase == storage.SnapshotDeleted {
			unneeded[v.id()] = append(unneeded[v.id()], id)
		}
	}

	for _, local := range copies {
		if len(local.Snapshots.List) == 0 {
			continue
		}
		v := c.findConfirmed(local.Volume)
		if v == nil {
			continue
		}

		for _, snapshot := range local.Snapshots.List {
			addIfDeleted(v, snapshot.ID)
		}
		if resync, ok := local.Snapshots.Resync(); ok && c.resyncIsOver(v, node, report) {
			unneeded[v.id()] = append(unneeded[v.id()], resync.ID)
		}
	}

	for _, retired := range report.Retired {
		if v := c.findConfirmed(retired.Volume); v != nil {
			addIfDeleted(v, retired.ID)
		}
	}
	return unneeded
}

// findConfirmed returns the volume with an ID if it has a confirmed mirror record, or nil.
func (c *Controller) findConfirmed(id string) *volume {
	v, err := c.findVolume(id)
	if err != nil || v == nil || v.id() != id || !c.confirmed(v) {
		return nil // a pass reports the error
	}
	return v
}
