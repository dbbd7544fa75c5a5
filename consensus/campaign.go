package consensus

import (
	"errors"

	"github.com/hashicorp/raft"
)

// campaignIfAlone starts an election if this node is the only member. It would otherwise wait for one
// to two timeouts for the heartbeat of a leader that cannot exist.
func (n *Node) campaignIfAlone(r *raft.Raft) {
	members, _, err := n.Members()
	if err != nil || len(members) != 1 || members[0].Name != n.cfg.Name {
		return
	}

	n.reloading.Lock()
	defer n.reloading.Unlock()

	// Raft has no call that starts an election, but a follower checks for a leader as soon as its
	// timeout is reduced.
	current := r.ReloadableConfig()
	longer := current
	longer.HeartbeatTimeout *= 2
	longer.ElectionTimeout *= 2
	if err := errors.Join(r.ReloadConfig(longer), r.ReloadConfig(current)); err != nil {
		n.log.Error("failed to update Raft timeouts", "err", err)
	}
}
