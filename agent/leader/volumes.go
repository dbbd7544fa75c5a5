package leader

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// MoveVolume has the data of a claim go to another node; to is empty where any will do. It
// answers with the node, and does not wait for the data.
func (l *Leader) MoveVolume(ctx context.Context, claim state.Key, to string) (string, error) {
	r := l.leads()
	if r == nil {
		return "", consensus.ErrNotLeader
	}
	return r.volumes.Move(ctx, claim, to)
}

// FailoverVolume has the work on a claim go on from its copy, if a person says that the node with
// the data is off. It answers what that loses.
func (l *Leader) FailoverVolume(ctx context.Context, claim state.Key, off bool) (string, error) { //nolint:revive // off is a person's word
	r := l.leads()
	if r == nil {
		return "", consensus.ErrNotLeader
	}
	return r.volumes.Failover(ctx, claim, off)
}

// FailoverRemains has the work on a claim go on from what an earlier owner has left on a node, if a
// person says that the node with the data is off. It answers what that loses.
func (l *Leader) FailoverRemains(ctx context.Context, claim state.Key, node string, off bool) (string, error) { //nolint:revive // off is a person's word
	r := l.leads()
	if r == nil {
		return "", consensus.ErrNotLeader
	}
	return r.volumes.FailoverRemains(ctx, claim, node, off)
}

// PlaceVolumes hears which volumes a node has on its disk, and returns the generations of those
// that others own.
func (l *Leader) PlaceVolumes(node string, has replica.Places) (map[string]int64, error) {
	r := l.leads()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.volumes.Placed(node, has), nil
}
