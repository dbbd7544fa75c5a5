package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/logcheck"
)

// Expel removes a node whose stores are damaged, and which does not respond to Raft messages. It
// returns the index of a committed configuration without that node, for DiscardStores. It must be
// called on the leader, and may be repeated.
func (n *Node) Expel(ctx context.Context, name string) (uint64, error) {
	if name == n.cfg.Name {
		return 0, errors.New("the leader cannot expel itself")
	}

	// Raft commits a configuration even if the node is not a member. That rules out an earlier
	// removal that is not committed yet, and a leader that has been replaced.
	var future raft.IndexFuture
	err := n.reconfigure(ctx, "remove member "+name, func(r *raft.Raft, timeout time.Duration) raft.Future {
		future = r.RemoveServer(raft.ServerID(name), 0, timeout)
		return future
	})
	if err != nil {
		return 0, err
	}
	return future.Index(), nil
}

var errCatchingUp = errors.New("this node replaced a damaged log, and does not vote until it has caught up")

// fencedTimeout keeps a fenced node from starting an election. It could not win one, but its higher
// term would depose the leader.
const fencedTimeout = 10 * 365 * 24 * time.Hour

// lostLeaderWhileFenced reports whether raft still names a leader only because of fencedTimeout.
func (n *Node) lostLeaderWhileFenced(r *raft.Raft) bool {
	return n.fenced.Load() && time.Since(r.LastContact()) > 2*n.cfg.HeartbeatTimeout
}

// voteFence keeps a node from voting, even for itself, until its log has the entry that expelled
// it. The configurations before that entry count on entries and votes that the node has lost. One of
// them may even make it the only voter.
type voteFence struct {
	raft.StableStore
	logs      raft.LogStore
	snapshots raft.SnapshotStore
}

// SetUint64 refuses to store a vote. Raft grants none that it cannot store.
func (f voteFence) SetUint64(key []byte, value uint64) error {
	if string(key) == logcheck.KeyVoteTerm {
		if err := f.check(); err != nil {
			return err
		}
	}
	return f.StableStore.SetUint64(key, value)
}

func (f voteFence) check() error {
	from, err := f.GetUint64([]byte(logcheck.KeyVotesFrom))
	if err != nil || from == 0 {
		return err
	}
	last, err := f.logs.LastIndex()
	if err != nil || last >= from {
		return err
	}

	snapshots, err := f.snapshots.List()
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	if slices.ContainsFunc(snapshots, func(s *raft.SnapshotMeta) bool { return s.Index >= from }) {
		return nil
	}
	return errCatchingUp
}
