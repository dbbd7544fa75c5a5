package cluster

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/consensus"
)

// Member reports whether this node is a Raft member, and whether it is a voter. The local log is
// not enough to decide: a node that was removed while offline never receives the entry that removed
// it. If this node has no leader, it therefore trusts the voter list of a voter that does have a
// leader. A node that left Raft because of a disk failure is not a member until it rejoins Raft.
func (c *Cluster) Member() (member, voter bool) {
	members, _, err := c.raft.Members()
	if err != nil {
		return false, false
	}
	for _, m := range members {
		if m.Name == c.name {
			if c.raft.Leader() == "" && (c.view.isRemoved() || c.raft.Isolated()) {
				return false, false
			}
			return true, m.Voter
		}
	}
	return false, false
}

// Leader returns the name of the leader, or "" if none is known.
func (c *Cluster) Leader() string {
	if leader := c.raft.Leader(); leader != "" {
		return leader
	}
	if member, _ := c.Member(); member {
		return ""
	}
	if leader := c.view.currentLeader(); leader != c.name {
		return leader
	}
	return "" // the view is stale: it dates from when this node was the leader
}

// Consensus is the view of Raft that the API uses. While a disk failure keeps this node out of
// Raft, or after this node was removed, Consensus reports the leader that the other nodes name.
type Consensus struct {
	*consensus.Node
	cluster *Cluster
}

// Consensus returns this node's Raft instance, wrapped as described at [Consensus].
func (c *Cluster) Consensus() Consensus { return Consensus{c.raft, c} }

// LeaderChanged returns a channel that is closed when the result of Leader or Member may have
// changed. Get the channel before calling those methods, so that no change is missed.
func (c *Cluster) LeaderChanged() <-chan struct{} { return c.view.changes() }

// removed reports whether the other nodes removed this node from Raft. The local log does not
// record such a removal.
func (n Consensus) removed() bool { return n.Node.Leader() == "" && n.cluster.view.isRemoved() }

// Members returns the Raft members. A removed node omits itself, because its store is no longer
// updated.
func (n Consensus) Members() ([]consensus.Member, uint64, error) {
	members, index, err := n.Node.Members()
	if n.removed() {
		members = slices.DeleteFunc(members, func(m consensus.Member) bool { return m.Name == n.cluster.name })
	}
	return members, index, err
}

// Leader returns the name of the leader, or "" if none is known.
func (n Consensus) Leader() string {
	if n.Isolated() || n.removed() {
		return n.cluster.Leader()
	}
	return n.Node.Leader()
}

// LeaderChanged returns a channel that is closed when the result of Leader changes. Call it before
// calling Leader.
func (n Consensus) LeaderChanged() <-chan struct{} { return n.cluster.LeaderChanged() }

// leaderContext returns a context that is canceled when leader is no longer the leader.
func (c *Cluster) leaderContext(ctx context.Context, leader string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for {
			changed := c.raft.LeaderChanged()
			viewChanged := c.view.leaderChanged()
			if c.Leader() != leader {
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-viewChanged:
			}
		}
	}()
	return ctx, cancel
}
