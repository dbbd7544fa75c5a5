package consensus

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// departureTimeout limits how long one request waits for a configuration to be committed.
	departureTimeout = 3 * time.Second
	departurePoll    = 5 * time.Millisecond
)

var errDepartureUncommitted = errors.New("the configuration in which this member has no vote is not committed yet")

// holdDeparture delays a request that has the latest configuration until that is committed, unless
// the recipient is a voter in it. The commit does not depend on such a recipient.
//
// In the raft library, a voter starts no election once its log has the entry that takes its vote.
// It also rejects candidates that lack the entry. If the leader failed after it had reached only
// that voter, the others could need its vote and never get it.
func (n *Node) holdDeparture(to raft.ServerID, req *raft.AppendEntriesRequest) error {
	if len(req.Entries) == 0 {
		return nil
	}

	latest := n.logs.latest()
	last := req.Entries[len(req.Entries)-1]
	uncommitted := req.LeaderCommitIndex < latest.index
	if !uncommitted || last.Index < latest.index || latest.hasVoter(to) {
		return nil
	}

	// The leader of a later term may commit another entry at that index.
	r := n.raft.Load()
	deadline := time.Now().Add(departureTimeout)
	for r != nil && r.CurrentTerm() == req.Term {
		if r.CommitIndex() >= latest.index {
			return nil
		}
		if r.State() != raft.Leader || time.Now().After(deadline) {
			break
		}
		time.Sleep(departurePoll)
	}
	return errDepartureUncommitted
}

func (c configuration) hasVoter(id raft.ServerID) bool {
	return slices.ContainsFunc(c.servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}
