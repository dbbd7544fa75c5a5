package replica

import (
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// For this long, volumes stop growing rather than take the space of a snapshot. A runaway log would
// gain only seconds, and lose the way back.
const (
	spareRelease  = 24 * time.Hour
	spareSetAside = 7 * 24 * time.Hour
)

// newMirrorState returns the state of a mirrored volume that is being created.
func newMirrorState(record mirrorstate.Record) *storage.MirrorState {
	return &storage.MirrorState{Record: record, Limited: record.Thin}
}

// isPreview reports whether a volume belongs to a preview of another project.
func (p *pass) isPreview(v *volume) bool {
	_, exists := p.term.Store.Get(object.ProjectCopyKey(v.claimRef().Namespace))
	return exists
}

// roomPolicy returns how the copies of a mirrored volume share their disks. It does not depend on the
// time, so it holds while a node has no agent.
func (p *pass) roomPolicy(v *volume) mirrorstate.RoomPolicy {
	mirror := v.state.Mirror
	policy := mirrorstate.RoomPolicy{
		Preview:   p.isPreview(v),
		Limited:   mirror.IsLimited(v.claim),
		Reverting: mirror.Revert != nil,
	}
	if policy.Preview || len(mirror.Snapshots) == 0 {
		return policy
	}

	trial := projectop.TrialOf(p.term.Store, v.claimRef().Namespace)
	policy.Snapshots = map[string]mirrorstate.Priority{}
	for _, snapshot := range mirror.Snapshots {
		if snapshot.Phase == storage.SnapshotDeleted && len(snapshot.Nodes) == 0 {
			continue
		}
		policy.Snapshots[snapshot.ID] = v.priorityOf(snapshot)
		if trial.Needs(snapshot) {
			policy.Snapshots[snapshot.ID] = mirrorstate.Priority{Rank: mirrorstate.RankTrial, SparedUntil: snapshot.At.Add(storage.KeepReleaseSnapshots)}
		}
	}
	return policy
}

func (v *volume) priorityOf(snapshot storage.Snapshot) mirrorstate.Priority {
	claimDeleted := v.claim == nil && !storage.Retained(v.pv)
	isSetAside := snapshot.Reason == storage.SnapshotBeforeRevert || snapshot.KeptAs == storage.KeepSetAside

	switch {
	case claimDeleted:
		return mirrorstate.Priority{Rank: mirrorstate.RankOlder}
	case isSetAside: // even if it is being deleted, because a drop would take the older ones too
		return mirrorstate.Priority{Rank: mirrorstate.RankWayBack, SparedUntil: snapshot.At.Add(spareSetAside)}
	case v.state.Mirror.IsWayBack(snapshot.ID):
		return mirrorstate.Priority{Rank: mirrorstate.RankWayBack, SparedUntil: snapshot.At.Add(spareRelease)}
	case snapshot.Reason == storage.SnapshotBeforeRelease && !snapshot.KeptByUser():
		return mirrorstate.Priority{Rank: mirrorstate.RankOlder}
	}
	return mirrorstate.Priority{Rank: mirrorstate.RankUser}
}
