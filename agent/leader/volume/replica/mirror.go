package replica

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A mirrored volume takes the same steps as a directory. Its primary is the owner, and its mirrors
// appear in volume.replicas, where a mirror in sync is a replica of the present moment. At the end
// of a pass, the mirror record is made to match.

const (
	// replaceMirrorAfter is how long a mirror must be lost or failing before another node gets a
	// copy. It is long enough for a reboot.
	replaceMirrorAfter = 5 * time.Minute
	// newRecordRetryInterval is how often to check whether a volume may get a new mirror record.
	newRecordRetryInterval = time.Second
)

// unusable reports whether a copy has disqualified itself from becoming the primary.
func unusable(report storage.MirrorCopy) bool {
	return report.Failed || lostData(report) || report.Restored
}

// lostData reports whether a copy lacks the file system of a formatted volume.
func lostData(report storage.MirrorCopy) bool { return report.Blank && report.Record.Formatted }

// intact reports whether a copy has a file system that can be used, although it may lack writes.
func intact(report storage.MirrorCopy) bool {
	_, protected := report.Snapshots.Resync()
	return !report.Blank && !report.Failed && (!report.Partial || protected)
}

func hasMemberOn(record mirrorstate.Record, node string) bool { return record.On(node).Image != "" }

// canMirror reports whether the cluster has enough nodes for a volume to get mirrors.
func (p *pass) canMirror() bool { return len(p.nodes) >= storage.MinMirrorNodes }

// readMirror fills in the replicas of a mirrored volume.
func (p *pass) readMirror(v *volume) {
	v.replicas = nil
	mirror := v.state.Mirror
	if mirror == nil {
		return
	}

	primary, _ := p.reports.primary(v)
	for _, member := range mirror.Members {
		if member.Image == mirror.Primary {
			continue
		}

		report, _ := p.reports.member(v, member)
		replica := storage.VolumeReplica{Node: member.Node, Bytes: v.reservation()}
		switch {
		case member.InSync && !unusable(report) && p.ctrl.confirmed(v) && v.canContinueRevert(member.Node):
			replica.At = p.now
		case report.Full:
			replica.Problem = problemFull
		default:
			replica.Problem = cmp.Or(report.Problem, problemWithMirror(primary, member.Node))
		}
		replica.Since = p.trackFailure(member.Image, replica.Problem != "")
		v.replicas = append(v.replicas, replica)
	}
}

// problemWithMirror returns the problem that a primary has reported for its mirror on a node, or "".
func problemWithMirror(primary storage.MirrorCopy, node string) string {
	for _, mirror := range primary.Mirrors {
		if mirror.Node == node {
			return mirror.Problem
		}
	}
	return ""
}

// trackFailure records whether a mirror or a conversion has a problem. It returns since when it has
// had one in this term, or the zero time.
func (p *pass) trackFailure(id string, failing bool) time.Time {
	if !failing {
		delete(p.memory.failingSince, id)
		return time.Time{}
	}

	if p.memory.failingSince[id].IsZero() {
		p.memory.failingSince[id] = p.now
	}
	return p.memory.failingSince[id]
}

// writeMirror makes the record of a mirrored volume match its replicas.
func (p *pass) writeMirror(v *volume) {
	if v.state.Mirror == nil {
		if !p.mayStartEmpty(v) {
			p.requeueAfter(newRecordRetryInterval)
			return
		}
		v.state.Mirror = newMirrorState(p.newRecord(v, replicaNodes(v.replicas)))
	}
	if !p.ctrl.confirmed(v) {
		return
	}

	record := v.state.Mirror.Record
	v.ownership = withKindOf(v.ownership, record, v.pv)

	primary, _ := p.reports.member(v, record.Member(record.Primary))
	serving := primary.Epoch == record.Epoch && p.checkPrimary(v) == ""

	for _, member := range record.Members {
		if member.Image == record.Primary || v.replicaOn(member.Node) != nil {
			continue
		}
		// Unless the primary is serving, a mirror may be the last good copy.
		if serving || !p.inCluster(member.Node) {
			record = record.Remove(member.Image)
			delete(p.memory.failingSince, member.Image)
		}
	}

	for _, replica := range v.replicas {
		if !hasMemberOn(record, replica.Node) {
			image := p.term.UID()
			record = record.Add(image, replica.Node)
		}
	}
	v.state.Mirror.Set(record, p.now)
}

// mayStartEmpty reports whether a volume has never been used, and no node has a copy of it.
func (p *pass) mayStartEmpty(v *volume) bool {
	if _, found := p.reports.newestRecord(v.id()); found {
		return false
	}
	return v.ownership.New && !p.mayHaveUnknownMirrors()
}

// mayHaveUnknownMirrors reports whether a node that has not reported yet may have a copy that the
// store has forgotten.
func (p *pass) mayHaveUnknownMirrors() bool {
	return p.ctrl.recovered() && !p.allMirrorsReported()
}

// newRecord returns the record of an empty mirrored volume whose primary is v's owner.
func (p *pass) newRecord(v *volume, mirrorNodes []string) mirrorstate.Record {
	members := []mirrorstate.Member{{Image: p.term.UID(), Node: v.owner()}}
	for _, name := range mirrorNodes {
		members = append(members, mirrorstate.Member{Image: p.term.UID(), Node: name})
	}

	record := mirrorstate.New(p.ctrl.generation(), storage.MirrorSize(v.pv), members...)
	record.Thin = v.ownership.Thin
	return record
}

// setPrimary changes the record of a mirrored volume, and makes its primary the owner.
func (p *pass) setPrimary(v *volume, record mirrorstate.Record) {
	v.state.Mirror.Set(record, p.now)
	v.setOwner(record.PrimaryNode())
	p.readMirror(v)
}

// confirmed reports whether a mirrored volume has a record that no recovery can have undone.
func (c *Controller) confirmed(v *volume) bool {
	return v.state.Mirror != nil && v.state.Mirror.Generation >= c.generation()+v.state.Mirror.Inherited
}

// confirmMirror adopts the newest record that the nodes have stored, after the cluster was
// recovered or restored. The store may have forgotten that a mirror fell behind, so every copy that
// is in sync according to that record must have reported.
func (p *pass) confirmMirror(v *volume) error {
	if !v.ownership.Mirrored || p.ctrl.confirmed(v) {
		return nil
	}

	record, found := p.reports.newestRecord(v.id())
	if v.state.Mirror == nil {
		if !found {
			return nil
		}
		v.state.Mirror = &storage.MirrorState{}
	}
	if !record.After(v.state.Mirror.Record) {
		record = v.state.Mirror.Record
	}

	if nodes := p.unreportedNodes(v, record); len(nodes) > 0 {
		if v.state.Mirror.Revision == 0 {
			v.state.Mirror = nil // do not store the placeholder
		}
		if p.reportsOverdue() {
			p.warnOnce(v, "FailoverImpossible", "the cluster was recovered, and node "+nodes[0]+
				" may have newer data; "+p.waitOrForceHint(v))
		}
		p.requeueAfter(reportTimeout)
		return nil
	}

	p.adoptRecord(v, record)
	return nil
}

// adoptRecord confirms a record, and makes its primary the owner.
func (p *pass) adoptRecord(v *volume, record mirrorstate.Record) {
	p.dropStaleOperations(v, record.PrimaryNode())

	generation := max(record.Generation, p.ctrl.generation()+v.state.Mirror.Inherited)
	v.state.Mirror.Set(record.Confirm(generation), p.now)
	if record.Formatted {
		v.ownership.New = false
	}
	if record.Thin { // the store may have an earlier, reserved volume
		v.state.Mirror.Unreserved = false
		v.state.Mirror.NoRoom = ""
	}
	kind := withKindOf(v.ownership, record, v.pv)
	v.setThin(kind.Thin, kind.DeviceSize)

	if oldOwner := v.owner(); record.PrimaryNode() != oldOwner {
		p.dropPods(v.group, v.group.localPods())
		v.setOwner(record.PrimaryNode())
		p.event(v, corev1.EventTypeWarning, "DataFound",
			"now using the data on "+v.owner()+" because it is newer than that on "+oldOwner)
	}
	p.readMirror(v)
}
