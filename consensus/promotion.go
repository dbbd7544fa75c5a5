package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

// A promotion is a request to give a member a vote, from its start until raft counts that vote.
type promotion struct {
	member  raft.ServerID
	counted chan struct{} // closed when the promotion ends
}

// promote gives a member a vote, and returns once raft counts the member's acknowledgements. It must
// not be called concurrently.
//
// The raft library sends the entry before it adds the member to the voters that it counts. It
// discards an acknowledgement that arrives in between, and the entry may then not be committed until
// another one follows.
func (n *Node) promote(r *raft.Raft, member raft.ServerID, prevIndex uint64, timeout time.Duration) raft.IndexFuture {
	p := &promotion{member: member, counted: make(chan struct{})}
	n.promotion.Store(p)
	defer close(p.counted)

	future := r.AddVoter(member, raft.ServerAddress(member), prevIndex, timeout)

	// Raft's main loop has accepted the request, and finishes it before it handles this one.
	_ = r.VerifyLeader().Error() // the future reports a loss of leadership too
	return future
}

// holdPromotion delays entries for a member that is being promoted. No earlier entry depends on that
// member to be committed, because it has no vote yet. Heartbeats pass, which promote depends on.
func (n *Node) holdPromotion(to raft.ServerID, req *raft.AppendEntriesRequest) {
	p := n.promotion.Load()
	if p != nil && p.member == to && len(req.Entries) > 0 {
		<-p.counted
	}
}
