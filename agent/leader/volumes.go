package leader

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// MoveVolume starts moving a claim's data to another node, or to any suitable node if to is empty.
// It returns the target node without waiting for the move.
func (l *Leader) MoveVolume(ctx context.Context, claim state.Key, to string) (string, error) {
	r := l.active()
	if r == nil {
		return "", consensus.ErrNotLeader
	}
	return r.volumes.Move(ctx, claim, to)
}

// ConvertVolume starts converting a claim's volume, without waiting for the conversion.
func (l *Leader) ConvertVolume(ctx context.Context, claim state.Key, to storage.Conversion) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.volumes.Convert(ctx, claim, to)
}

// FailoverVolume fails a claim over to its replica, and returns a description of the data loss.
func (l *Leader) FailoverVolume(ctx context.Context, claim state.Key, consent failover.Consent) (string, error) {
	r := l.active()
	if r == nil {
		return "", consensus.ErrNotLeader
	}
	return r.volumes.Failover(ctx, claim, consent)
}

// FailoverRemains fails a claim over to the data that was left on a node that previously owned the
// volume. It returns a description of the data loss.
func (l *Leader) FailoverRemains(ctx context.Context, claim state.Key, node string, consent failover.Consent) (string, error) {
	r := l.active()
	if r == nil {
		return "", consensus.ErrNotLeader
	}
	return r.volumes.FailoverRemains(ctx, claim, node, consent)
}

// PlaceVolumes records which volumes a node has on disk. It returns the generation of each such
// volume that another node owns.
func (l *Leader) PlaceVolumes(node string, places reports.Places) (map[string]int64, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.volumes.Placed(node, places), nil
}

// ProposeMirror applies the proposal of a mirrored volume's primary, and returns the current record.
func (l *Leader) ProposeMirror(ctx context.Context, node, id string, p mirrorstate.Proposal) (mirrorstate.Record, error) {
	r := l.active()
	if r == nil {
		return mirrorstate.Record{}, consensus.ErrNotLeader
	}

	// A primary that can send but not receive loses its mirrors, and is then lost itself. Without a
	// mirror in sync, the volume could not fail over.
	dropsAllMirrors := len(p.InSync) == 1 && p.StartID == ""
	if dropsAllMirrors && !l.canReach(ctx, node) {
		return mirrorstate.Record{}, fmt.Errorf("the leader cannot reach node %s, so its mirrors stay in sync", node)
	}
	return r.volumes.ProposeMirror(ctx, node, id, p)
}

// reachTimeout is how long canReach waits. A primary repeats its proposal after that time.
const reachTimeout = time.Second

// canReach reports whether a node answers a new request, or if that cannot be checked. The leader's
// own node must receive answers from a quorum.
func (l *Leader) canReach(ctx context.Context, node string) bool {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()

	// A leader that cannot receive still sends its log, and its successor would commit the entry.
	if node == l.cfg.Name {
		return l.cfg.Consensus.Confirm(ctx) == nil
	}
	return l.cfg.Answers == nil || l.cfg.Answers(ctx, node)
}

// ReportMirrors records a node's copies of mirrored volumes. It returns what the node should remove.
func (l *Leader) ReportMirrors(node string, report storage.MirrorReport) (storage.MirrorCleanup, error) {
	r := l.active()
	if r == nil {
		return storage.MirrorCleanup{}, consensus.ErrNotLeader
	}
	return r.volumes.ReportMirrors(node, report), nil
}

// JoinCut records that a node has reached a stage of a joint cut, and waits until all have.
func (l *Leader) JoinCut(ctx context.Context, node, id string, stage storage.CutStage) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.volumes.JoinCut(ctx, node, id, stage)
}

// TakeSnapshot requests a snapshot of a claim's group, without waiting for it.
func (l *Leader) TakeSnapshot(ctx context.Context, claim state.Key, req storage.SnapshotRequest) (storage.SnapshotPlan, error) {
	r := l.active()
	if r == nil {
		return storage.SnapshotPlan{}, consensus.ErrNotLeader
	}
	return r.volumes.TakeSnapshot(ctx, claim, req)
}

// DeleteSnapshot deletes a snapshot from all claims that it covers, and returns their names.
func (l *Leader) DeleteSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.volumes.DeleteSnapshot(ctx, claim, name)
}

// KeepSnapshot removes the expiry of a snapshot, and returns the names of the claims that have it.
func (l *Leader) KeepSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.volumes.KeepSnapshot(ctx, claim, name)
}

// SkipResyncSnapshot lets the current resyncs of a claim's group continue without a snapshot.
func (l *Leader) SkipResyncSnapshot(ctx context.Context, claim state.Key) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.volumes.SkipResyncSnapshot(ctx, claim)
}

// RevertVolume starts to return a claim's group to a snapshot, without waiting for the revert.
func (l *Leader) RevertVolume(ctx context.Context, claim state.Key, req storage.RevertRequest) (storage.RevertPlan, error) {
	r := l.active()
	if r == nil {
		return storage.RevertPlan{}, consensus.ErrNotLeader
	}
	return r.volumes.Revert(ctx, claim, req)
}

// ReleaseVolumes returns the operations that releases use, or nil if this node does not lead.
func (l *Leader) ReleaseVolumes() releases.Volumes {
	r := l.active()
	if r == nil {
		return nil
	}
	return r.volumes
}
