package consensus

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// bootstrap writes the first log entry, which makes this node the only voter.
func (n *Node) bootstrap() error {
	singleVoter := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter,
		ID:       raft.ServerID(n.cfg.Name),
		Address:  raft.ServerAddress(n.cfg.Name),
	}}}
	if err := n.undoPartialBootstrap(); err != nil {
		return err
	}
	err := raft.BootstrapCluster(n.cfg.raft(), n.logs, n.stable(), n.cfg.Snapshots, n.gate, singleVoter)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// undoPartialBootstrap resets the term left by an interrupted bootstrap. The raft library writes
// the term before the first entry. If it finds a term but no entry, it neither bootstraps again nor
// starts an election. Only a bootstrap can leave term 1 with no vote and no entry, because a node
// that was ever a member has the configuration in its log or in a snapshot.
func (n *Node) undoPartialBootstrap() error {
	term, err1 := n.cfg.Stable.GetUint64(stableTerm)
	vote, err2 := n.cfg.Stable.GetUint64(voteTermKey)
	last, err3 := n.cfg.Log.LastIndex()
	snaps, err4 := n.cfg.Snapshots.List()
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return fmt.Errorf("check for existing raft state: %w", err)
	}
	if term != 1 || vote != 0 || last != 0 || len(snaps) > 0 {
		return nil
	}
	if err := n.stable().SetUint64(stableTerm, 0); err != nil {
		return fmt.Errorf("undo interrupted bootstrap: %w", err)
	}
	return nil
}

// voteTermKey is the key under which raft stores the term of its last vote.
var voteTermKey = []byte("LastVoteTerm")
