package assign

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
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

// roomPolicy returns how the copies of a mirrored volume share their disks. It does not depend on the
// time, so it holds while a node has no agent.
func (b *Builder) roomPolicy(v *model.Volume) mirrorstate.RoomPolicy {
	mirror := v.State.Mirror
	policy := mirrorstate.RoomPolicy{
		Preview:   b.View.IsPreview(v),
		Limited:   mirror.IsLimited(v.Claim),
		Reverting: mirror.Revert != nil,
	}
	if policy.Preview || len(mirror.Snapshots) == 0 {
		return policy
	}

	trial := projectop.TrialOf(b.View.Store, v.ClaimRef().Namespace)
	policy.Snapshots = map[string]mirrorstate.Priority{}
	for _, snapshot := range mirror.Snapshots {
		if snapshot.Phase == storage.SnapshotDeleted && len(snapshot.Nodes) == 0 {
			continue
		}
		policy.Snapshots[snapshot.ID] = priorityOf(v, snapshot)
		if trial.Needs(snapshot) {
			policy.Snapshots[snapshot.ID] = mirrorstate.Priority{Rank: mirrorstate.RankTrial, SparedUntil: snapshot.At.Add(storage.KeepReleaseSnapshots)}
		}
	}
	return policy
}

func priorityOf(v *model.Volume, snapshot storage.Snapshot) mirrorstate.Priority {
	claimDeleted := v.Claim == nil && !storage.Retained(v.PV)
	isSetAside := snapshot.Reason == storage.SnapshotBeforeRevert || snapshot.KeptAs == storage.KeepSetAside

	switch {
	case claimDeleted:
		return mirrorstate.Priority{Rank: mirrorstate.RankOlder}
	case isSetAside: // even if it is being deleted, because a drop would take the older ones too
		return mirrorstate.Priority{Rank: mirrorstate.RankWayBack, SparedUntil: snapshot.At.Add(spareSetAside)}
	case v.State.Mirror.IsWayBack(snapshot.ID):
		return mirrorstate.Priority{Rank: mirrorstate.RankWayBack, SparedUntil: snapshot.At.Add(spareRelease)}
	case snapshot.Reason == storage.SnapshotBeforeRelease && !snapshot.KeptByUser():
		return mirrorstate.Priority{Rank: mirrorstate.RankOlder}
	}
	return mirrorstate.Priority{Rank: mirrorstate.RankUser}
}
