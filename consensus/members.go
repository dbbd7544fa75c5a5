package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
)

// ErrNoCluster means that this node has not been added to a cluster.
var ErrNoCluster = errors.New("not in a cluster yet")

// Member is a node in the Raft configuration. A non-voter only replicates the log.
type Member struct {
	Name  string
	Voter bool
}

// Members returns the members known to this node, sorted by name, and the index of their
// configuration entry, for use as prevIndex. The latest change may not be committed yet. A node
// that has replaced its log knows no members until that log has caught up.
func (n *Node) Members() ([]Member, uint64, error) {
	latest := n.logs.latest()
	if latest.index == 0 || n.fenced.Load() {
		return nil, 0, ErrNoCluster
	}
	members := make([]Member, len(latest.servers))
	for i, s := range latest.servers {
		members[i] = Member{Name: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
	return members, latest.index, nil
}

// Running reports whether Run has read the log. Until then, Members may be out of date.
func (n *Node) Running() bool { return n.raft.Load() != nil }

func (n *Node) otherVoters() []string {
	var names []string
	for _, s := range n.logs.latest().servers {
		if s.Suffrage == raft.Voter && string(s.ID) != n.cfg.Name {
			names = append(names, string(s.ID))
		}
	}
	return names
}

// successors returns the other voters that responded recently, most up to date first.
func (n *Node) successors() []string {
	names := slices.DeleteFunc(n.otherVoters(), func(name string) bool {
		p, ok := n.gate.peer(raft.ServerID(name))
		return !ok || time.Since(p.lastContact) > n.cfg.HeartbeatTimeout
	})
	slices.SortFunc(names, func(a, b string) int {
		pa, _ := n.gate.peer(raft.ServerID(a))
		pb, _ := n.gate.peer(raft.ServerID(b))
		return cmp.Compare(pb.lastIndex, pa.lastIndex)
	})
	return names
}

// Progress is a member's replication state as of its last response to this leader.
type Progress struct {
	LastIndex   uint64 // last index in the member's log
	Behind      uint64 // number of entries by which it lags the leader
	LastContact time.Time
	// OldMembers is set if the member's log lacks the latest configuration. The member may refuse to
	// vote until then.
	OldMembers bool
}

// Progress returns a member's replication state. It returns false if this node is not the leader or
// the member has not responded to it.
func (n *Node) Progress(name string) (Progress, bool) {
	r := n.raft.Load()
	p, ok := n.gate.peer(raft.ServerID(name))
	if r == nil || !ok || !n.IsLeader() {
		return Progress{}, false
	}
	progress := Progress{LastIndex: p.lastIndex, LastContact: p.lastContact, OldMembers: p.lastIndex < n.logs.latest().index}
	if own := r.LastIndex(); own > p.lastIndex {
		progress.Behind = own - p.lastIndex
	}
	return progress, true
}

// Contact estimates the time up to which this node has applied all acknowledged writes. It returns
// the current time on a ready leader, and the zero time if the node has not heard from a leader
// since Run started. On a follower it subtracts twice Config.CommitTimeout, because followers may
// learn of a commit that much later than the leader.
func (n *Node) Contact() time.Time {
	r := n.raft.Load()
	switch {
	case r == nil:
		return time.Time{}
	case n.IsLeader():
		return time.Now()
	}
	lastContact := r.LastContact()
	if lastContact.IsZero() {
		return lastContact
	}
	return lastContact.Add(-2 * n.cfg.CommitTimeout)
}

// Isolated reports whether this node has disconnected from the other members because it cannot
// write its log. An isolated node does not know the leader.
func (n *Node) Isolated() bool { return n.gate.closed() }

// Term returns this node's current term, or 0 if Run is not running.
func (n *Node) Term() uint64 {
	if r := n.raft.Load(); r != nil {
		return r.CurrentTerm()
	}
	return 0
}

// AddNonvoter adds a node as a non-voter. If prevIndex is not 0, it must be the index returned by
// Members, and the call fails with ErrMembersChanged if the membership has changed since.
//
// Like all membership changes, it must be called on the leader, and it returns once the change is
// committed and has reached all responsive voters.
func (n *Node) AddNonvoter(ctx context.Context, name string, prevIndex uint64) error {
	return n.reconfigure(ctx, "add member "+name, func(r *raft.Raft, timeout time.Duration) raft.Future {
		return r.AddNonvoter(raft.ServerID(name), raft.ServerAddress(name), prevIndex, timeout)
	})
}

// AddVoter adds a node as a voter, or promotes an existing member. See AddNonvoter.
func (n *Node) AddVoter(ctx context.Context, name string, prevIndex uint64) error {
	return n.reconfigure(ctx, "add voter "+name, func(r *raft.Raft, timeout time.Duration) raft.Future {
		return r.AddVoter(raft.ServerID(name), raft.ServerAddress(name), prevIndex, timeout)
	})
}

// Demote turns a voter into a non-voter. A leader that demotes itself steps down, so transfer
// leadership first. See AddNonvoter.
func (n *Node) Demote(ctx context.Context, name string, prevIndex uint64) error {
	return n.reconfigure(ctx, "demote "+name, func(r *raft.Raft, timeout time.Duration) raft.Future {
		return r.DemoteVoter(raft.ServerID(name), prevIndex, timeout)
	})
}

// ReplaceVoter promotes the member successor, and then demotes the unreachable voter old. If it
// fails, both may be voters. See AddNonvoter. It must not be called concurrently.
//
// The order keeps every voter dispensable: if this node fails between the two steps and old returns,
// the others have a quorum. However, old has never heard of successor, and refuses to vote for it.
// The third voter must therefore be able to win, which needs a log as long as that of successor. No
// transaction is proposed between the steps, because it might reach only successor.
func (n *Node) ReplaceVoter(ctx context.Context, old, successor string, prevIndex uint64) error {
	resume, err := n.pauseProposals(ctx)
	if err != nil {
		return fmt.Errorf("replace voter %s: %w", old, err)
	}
	defer resume()

	var promoted raft.IndexFuture
	err = n.change(ctx, "add voter "+successor, func(r *raft.Raft, timeout time.Duration) raft.Future {
		promoted = n.promote(r, raft.ServerID(successor), prevIndex, timeout)
		return promoted
	})
	if err != nil {
		return err
	}

	return n.reconfigure(ctx, "demote "+old, func(r *raft.Raft, timeout time.Duration) raft.Future {
		demotion := r.DemoteVoter(raft.ServerID(old), promoted.Index(), timeout)
		return futureFunc(func() error {
			defer resume()
			return demotion.Error()
		})
	})
}

// Remove removes a member. See AddNonvoter.
func (n *Node) Remove(ctx context.Context, name string, prevIndex uint64) error {
	return n.reconfigure(ctx, "remove member "+name, func(r *raft.Raft, timeout time.Duration) raft.Future {
		return r.RemoveServer(raft.ServerID(name), prevIndex, timeout)
	})
}

// TransferLeadership transfers leadership to another voter and returns once this node has stepped
// down.
func (n *Node) TransferLeadership(ctx context.Context, name string) error {
	return n.change(ctx, "transfer leadership to "+name, func(r *raft.Raft, _ time.Duration) raft.Future {
		return futureFunc(func() error { return n.transfer(r, name) })
	})
}

// futureFunc is a raft.Future that does its work when Error is called.
type futureFunc func() error

func (f futureFunc) Error() error { return f() }

// failedTransfer records a leadership transfer that failed.
type failedTransfer struct {
	term, index uint64 // index is the last entry that the target had to receive
}

// errTransferPending rejects a leadership transfer while an earlier one may still be pending.
var errTransferPending = errors.New("the node has not responded to an earlier leadership transfer")

// transfer asks raft to transfer leadership.
//
// Raft first asks the target's replication goroutine to bring the target up to date, through a
// channel of capacity one. If the transfer times out first, the request stays in the channel, and
// the next transfer blocks on it. If this node then loses leadership, that transfer stays blocked
// forever, and raft rejects writes in all of this node's future terms. transfer therefore refuses
// to try again until the target has caught up.
func (n *Node) transfer(r *raft.Raft, name string) error {
	term := r.CurrentTerm()
	n.callsMu.Lock()
	last, failed := n.failedTransfers[name]
	n.callsMu.Unlock()
	if p, _ := n.gate.peer(raft.ServerID(name)); failed && last.term == term && p.lastIndex < last.index {
		return errTransferPending
	}
	err := r.LeadershipTransferToServer(raft.ServerID(name), raft.ServerAddress(name)).Error()
	if err != nil {
		n.callsMu.Lock()
		n.failedTransfers[name] = failedTransfer{term: term, index: r.LastIndex()}
		n.callsMu.Unlock()
	}
	return err
}

// Confirm returns nil if a quorum, contacted after the call began, still recognizes this node as
// the leader.
func (n *Node) Confirm(ctx context.Context) error {
	lead := n.leadership.Load()
	if !lead.isReady() {
		return ErrNotLeader
	}
	if len(n.otherVoters()) == 0 {
		return nil // no other node can lead, and raft may be blocked on the disk
	}
	// Raft also counts responses to heartbeats that it sent before this call. Those responses may
	// be stale if the process was paused. The gate counts only responses to requests sent after
	// mark.
	round := n.gate.mark()
	for {
		err := n.change(ctx, "confirm leadership", func(r *raft.Raft, _ time.Duration) raft.Future {
			return r.VerifyLeader()
		})
		if err != nil {
			return err
		}
		others := n.otherVoters()
		acks, changed := n.gate.acks(round, others)
		if 1+acks > (1+len(others))/2 {
			return nil
		}
		select {
		case <-changed:
		case <-lead.lost:
			return fmt.Errorf("confirm leadership: %w", ErrNotLeader)
		case <-ctx.Done():
			return fmt.Errorf("confirm leadership: %w", context.Cause(ctx))
		}
	}
}

// settleTime limits how long a membership change waits to reach all voters.
const settleTime = time.Second

// reconfigure changes the membership and waits for the change to reach all responsive voters. A
// quorum is enough to commit the change, but in the raft library a voter rejects candidates that
// are missing from its own configuration. If the leader died before all voters had the change, they
// might never elect a new leader.
func (n *Node) reconfigure(ctx context.Context, op string, request func(*raft.Raft, time.Duration) raft.Future) error {
	lead := n.leadership.Load()
	if err := n.change(ctx, op, request); err != nil {
		return err
	}
	if lead == nil {
		return nil // raft accepted it before this node observed its leadership
	}
	timer := time.NewTimer(settleTime)
	defer timer.Stop()
	index := n.logs.latest().index
	for {
		lagging, changed := n.lagging(index)
		if !lagging {
			return nil
		}
		select {
		case <-changed:
		case <-timer.C:
			return nil
		case <-lead.lost:
			return nil
		case <-ctx.Done():
			return nil // the change is committed regardless
		}
	}
}

// lagging reports whether a voter that is responsive, or has not been contacted yet, lacks the
// entry at index. The returned channel is closed when the result may have changed.
func (n *Node) lagging(index uint64) (bool, <-chan struct{}) {
	_, changed := n.gate.acks(0, nil)
	for _, name := range n.otherVoters() {
		p, ok := n.gate.peer(raft.ServerID(name))
		if !ok || time.Since(p.lastContact) <= n.cfg.HeartbeatTimeout && p.lastIndex < index {
			return true, changed
		}
	}
	return false, changed
}

// change submits a request to raft and translates the error.
func (n *Node) change(ctx context.Context, op string, request func(*raft.Raft, time.Duration) raft.Future) error {
	r := n.raft.Load()
	if r == nil {
		return fmt.Errorf("%s: %w", op, ErrNotLeader)
	}
	timeout := 5 * time.Second // for raft to enqueue the request
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Millisecond, time.Until(deadline))
	}
	err := n.call(ctx, func() error { return request(r, timeout).Error() })
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%s: %w", op, ErrNotLeader)
	case errors.Is(err, raft.ErrLeadershipLost):
		return fmt.Errorf("%s: %w: %w", op, ErrUncertain, err)
	case isStaleMembership(err):
		return fmt.Errorf("%s: %w", op, ErrMembersChanged)
	default:
		return fmt.Errorf("%s: %w", op, err)
	}
}

// call runs request, which calls into raft, and returns early if ctx is done. Raft resolves futures
// only while it is running, so Run waits for all calls to finish before it shuts raft down.
func (n *Node) call(ctx context.Context, request func() error) error {
	if !n.beginCall() {
		return ErrNotLeader
	}
	result := make(chan error, 1)
	go func() {
		defer n.calls.Done()
		result <- request()
	}()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUncertain, context.Cause(ctx))
	}
}

func (n *Node) beginCall() bool {
	n.callsMu.Lock()
	defer n.callsMu.Unlock()
	if n.stopped {
		return false
	}
	n.calls.Add(1)
	return true
}

// drainCalls rejects new calls and waits for outstanding ones to finish.
func (n *Node) drainCalls() {
	n.callsMu.Lock()
	n.stopped = true
	n.callsMu.Unlock()
	n.calls.Wait()
}

// CaughtUp reports whether Store contains everything that was committed before this node first
// heard from a leader after Run started.
//
// Until then the store is empty or stale, because a log read from disk does not record which
// entries were committed. Callers must not conclude from a missing row that an object does not
// exist. Hearing from a leader is not enough, because heartbeats do not carry the commit index. The
// node must apply a committed entry of the leader's own term, since that entry follows all entries
// of earlier terms.
//
// CaughtUp also returns false while the node is isolated, because the cluster continues without it.
func (n *Node) CaughtUp() bool {
	r := n.raft.Load()
	firstTerm := n.firstLeaderTerm.Load()
	if r == nil || firstTerm == 0 || n.Isolated() {
		return false
	}
	if n.IsLeader() {
		return true
	}
	commit := r.CommitIndex()
	return commit > 0 && n.termAt(r, commit) >= firstTerm && hasApplied(n.store, n.logs.LogStore, commit)
}

// hasApplied reports whether store has applied all entries up to the committed index. Raft's
// AppliedIndex is not sufficient because it includes entries that are still queued for the store.
func hasApplied(store *state.Store, logs raft.LogStore, index uint64) bool {
	var log raft.Log
	for ; index > store.Index(); index-- {
		switch err := logs.GetLog(index, &log); {
		case errors.Is(err, raft.ErrLogNotFound):
			return true // compacted into a snapshot, which raft restores first
		case err != nil, log.Type == raft.LogCommand:
			return false
		}
	}
	return true
}

// termAt returns the term of a committed entry, or 0 if it is unknown.
func (n *Node) termAt(r *raft.Raft, index uint64) uint64 {
	var log raft.Log
	if err := n.logs.LogStore.GetLog(index, &log); err == nil {
		return log.Term
	}
	stats := r.Stats() // the entry was compacted into a snapshot
	if last, err := strconv.ParseUint(stats["last_snapshot_index"], 10, 64); err != nil || last < index {
		return 0
	}
	term, _ := strconv.ParseUint(stats["last_snapshot_term"], 10, 64)
	return term
}
