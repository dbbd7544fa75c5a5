// Package mirrors translates between the mirror record of a volume and the owner and replicas that
// the other steps work with.
//
// A mirrored volume takes the same steps as a directory. Its primary is the owner, and its mirrors
// appear in Volume.Replicas, where a mirror in sync is a replica of the present moment. At the end
// of a pass, the mirror record is made to match.
package mirrors

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Records reads and writes the mirror records in one pass.
type Records struct {
	View *view.View
	Txn  *txn.Txn

	Planner Planner
}

// Planner applies the rules for failovers; see package failoverplan.
type Planner interface {
	CheckPrimary(v *model.Volume) (problem string)
}

// NewRecordRetryInterval is how often to check whether a volume may get a new mirror record.
const NewRecordRetryInterval = time.Second

const problemFull = "its disk is full"

// Read fills in the replicas of a mirrored volume.
func (r *Records) Read(v *model.Volume) {
	v.Replicas = nil
	mirror := v.State.Mirror
	if mirror == nil {
		return
	}

	primary, _ := r.View.Reports.Primary(v)
	for _, member := range mirror.Members {
		if member.Image == mirror.Primary {
			continue
		}

		report, _ := r.View.Reports.Member(v, member)
		replica := storage.VolumeReplica{Node: member.Node, Bytes: v.Reservation()}
		switch {
		case member.InSync && !model.Unusable(report) && r.View.Confirmed(v) && v.CanContinueRevert(member.Node):
			replica.At = r.View.Now
		case report.Full:
			replica.Problem = problemFull
		default:
			replica.Problem = cmp.Or(report.Problem, problemWithMirror(primary, member.Node))
		}
		replica.Since = r.Txn.TrackFailure(member.Image, replica.Problem != "")
		v.Replicas = append(v.Replicas, replica)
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

// Write makes the record of a mirrored volume match its replicas.
func (r *Records) Write(v *model.Volume) {
	if v.State.Mirror == nil {
		if !r.mayStartEmpty(v) {
			r.Txn.RequeueAfter(NewRecordRetryInterval)
			return
		}
		v.State.Mirror = NewMirrorState(r.NewRecord(v, model.ReplicaNodes(v.Replicas)))
	}
	if !r.View.Confirmed(v) {
		return
	}

	record := v.State.Mirror.Record
	v.Ownership = model.WithKindOf(v.Ownership, record, v.PV)

	primary, _ := r.View.Reports.Member(v, record.Member(record.Primary))
	serving := primary.Epoch == record.Epoch && r.Planner.CheckPrimary(v) == ""

	for _, member := range record.Members {
		if member.Image == record.Primary || v.ReplicaOn(member.Node) != nil {
			continue
		}
		// Unless the primary is serving, a mirror may be the last good copy.
		if serving || !r.View.InCluster(member.Node) {
			record = record.Remove(member.Image)
			r.Txn.ClearFailure(member.Image)
		}
	}

	for _, replica := range v.Replicas {
		if !model.HasMemberOn(record, replica.Node) {
			image := r.Txn.NewUID()
			record = record.Add(image, replica.Node)
		}
	}
	v.State.Mirror.Set(record, r.View.Now)
}

// mayStartEmpty reports whether a volume has never been used, and no node has a copy of it.
func (r *Records) mayStartEmpty(v *model.Volume) bool {
	if _, found := r.View.Reports.NewestRecord(v.ID()); found {
		return false
	}
	return v.Ownership.New && !r.MayHaveUnknownMirrors()
}

// MayHaveUnknownMirrors reports whether a node that has not reported yet may have a copy that the
// store has forgotten.
func (r *Records) MayHaveUnknownMirrors() bool {
	return r.View.Recovered() && !r.View.AllMirrorsReported()
}

// NewRecord returns the record of an empty mirrored volume whose primary is v's owner.
func (r *Records) NewRecord(v *model.Volume, mirrorNodes []string) mirrorstate.Record {
	members := []mirrorstate.Member{{Image: r.Txn.NewUID(), Node: v.Owner()}}
	for _, name := range mirrorNodes {
		members = append(members, mirrorstate.Member{Image: r.Txn.NewUID(), Node: name})
	}

	record := mirrorstate.New(r.View.Generation(), storage.MirrorSize(v.PV), members...)
	record.Thin = v.Ownership.Thin
	return record
}

// SetPrimary changes the record of a mirrored volume, and makes its primary the owner.
func (r *Records) SetPrimary(v *model.Volume, record mirrorstate.Record) {
	v.State.Mirror.Set(record, r.View.Now)
	v.SetOwner(record.PrimaryNode())
	r.Read(v)
}

// NewMirrorState returns the state of a mirrored volume that is being created.
func NewMirrorState(record mirrorstate.Record) *storage.MirrorState {
	return &storage.MirrorState{Record: record, Limited: record.Thin}
}

// NewestKnownRecord returns the newer of a volume's stored record and those that nodes have reported.
func (r *Records) NewestKnownRecord(v *model.Volume) mirrorstate.Record {
	record, _ := r.View.Reports.NewestRecord(v.ID())
	if stored := v.State.Mirror; stored != nil && !record.After(stored.Record) {
		return stored.Record
	}
	return record
}

// AwaitedNodes returns the nodes whose reports ConfirmMirror still needs for a volume.
func (r *Records) AwaitedNodes(v *model.Volume) []string {
	if !v.Ownership.Mirrored || r.View.Confirmed(v) {
		return nil
	}
	return r.UnreportedNodes(v, r.NewestKnownRecord(v))
}

// UnreportedNodes returns the nodes of the members that are in sync according to a record, but have
// not reported a record of their own.
func (r *Records) UnreportedNodes(v *model.Volume, record mirrorstate.Record) (nodes []string) {
	for _, member := range record.Members {
		report, _ := r.View.Reports.Member(v, member)
		if member.InSync && report.Record.Revision == 0 {
			nodes = append(nodes, member.Node)
		}
	}
	return nodes
}

// WaitOrForceHint names the ways to continue a volume that only a forced failover can move on.
func (r *Records) WaitOrForceHint(v *model.Volume) string {
	nodes := r.AwaitedNodes(v)
	if len(nodes) == 0 {
		nodes = []string{v.Owner()}
	}

	removed := func(node string) bool { return !r.View.InCluster(node) }
	if slices.ContainsFunc(nodes, removed) {
		return refuse.ForceHint(v)
	}
	return "bring back node " + strings.Join(nodes, " and ") + ", or " + refuse.ForceHint(v)
}
