// Package consensus replicates the cluster state with Raft. A Node is a Raft member: it takes part
// in elections, commits transactions in batches, applies the log to a state.Store, and runs the
// leader's duties while it leads. A Replica is a small cache of selected objects for nodes that do
// not hold the log. The package does not interpret objects, choose voters or set up the network
// between nodes; the caller does.
package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
)

var (
	// ErrNotLeader is returned by leader-only operations on any other node. The operation had no
	// effect; Node.Leader returns the node to retry on.
	ErrNotLeader = errors.New("not the leader")
	// ErrUncertain means that leadership was lost, the context expired or the disk stalled before
	// the outcome of a write was known. The write may have been applied, or may still be. Read the
	// state before retrying.
	ErrUncertain = errors.New("outcome unknown")
	// ErrMembersChanged is returned for a membership change that is based on a stale member list.
	ErrMembersChanged = errors.New("membership changed concurrently")
	// ErrInvalid is returned for a transaction that no replica could apply.
	ErrInvalid = errors.New("invalid transaction")
)

// Config configures a Node. The fields up to Transport are required. A zero duration or count
// selects the default given in the field's comment.
type Config struct {
	Name      string // node name, used as its Raft ID and address
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Transport raft.Transport // must support pre-vote and have Name as LocalAddr; Run closes it

	Logger    *slog.Logger // nil disables logging
	Store     *state.Store // must be empty; nil creates one
	Bootstrap bool         // create a single-node cluster unless the stores already hold a cluster

	HeartbeatTimeout   time.Duration // 300 ms; a follower campaigns after 1-2 times this without a heartbeat
	ElectionTimeout    time.Duration // 300 ms; at least HeartbeatTimeout
	LeaderLeaseTimeout time.Duration // 300 ms; at most HeartbeatTimeout; a leader without quorum steps down after it
	CommitTimeout      time.Duration // 50 ms; followers learn of a commit within 1-2 times this
	SnapshotInterval   time.Duration // 30 s; how often SnapshotThreshold is checked
	SnapshotThreshold  uint64        // 50,000 entries since the last snapshot; the log size limit may trigger one sooner
	TrailingLogs       uint64        // 20,000 entries kept after compaction; the log size limit may reduce it

	// Writes, if not nil, is called before each attempt to write to the log. It returns a function,
	// done, that is called with the result of the attempt. If the disk is full, done can free
	// space, because a failed write is retried as soon as done returns.
	Writes func() (done func(error))
}

func (c *Config) complete() error {
	switch {
	case c.Name == "":
		return errors.New("node name is required")
	case c.Log == nil || c.Stable == nil || c.Snapshots == nil || c.Transport == nil:
		return errors.New("log store, stable store, snapshot store and transport are required")
	case string(c.Transport.LocalAddr()) != c.Name:
		return fmt.Errorf("transport address %q does not match node name %q", c.Transport.LocalAddr(), c.Name)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Store == nil {
		c.Store = state.New()
	}
	for value, defaultValue := range map[*time.Duration]time.Duration{
		&c.HeartbeatTimeout:   300 * time.Millisecond,
		&c.ElectionTimeout:    300 * time.Millisecond,
		&c.LeaderLeaseTimeout: 300 * time.Millisecond,
		&c.CommitTimeout:      50 * time.Millisecond,
		&c.SnapshotInterval:   30 * time.Second,
	} {
		if *value == 0 {
			*value = defaultValue
		}
	}
	if c.Writes == nil {
		c.Writes = func() func(error) { return func(error) {} }
	}
	if c.SnapshotThreshold == 0 {
		c.SnapshotThreshold = 50_000
	}
	if c.TrailingLogs == 0 {
		c.TrailingLogs = 20_000
	}
	return nil
}

// raft returns the configuration for the raft library.
func (c *Config) raft() *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.Name)
	rc.HeartbeatTimeout = c.HeartbeatTimeout
	rc.ElectionTimeout = c.ElectionTimeout
	rc.LeaderLeaseTimeout = c.LeaderLeaseTimeout
	rc.CommitTimeout = c.CommitTimeout
	rc.MaxAppendEntries = 64 // one message holds them all, and each may be a megabyte
	rc.BatchApplyCh = true
	rc.ShutdownOnRemove = false // a removed node keeps running as an observer
	rc.TrailingLogs = c.TrailingLogs
	rc.SnapshotInterval = c.SnapshotInterval
	rc.SnapshotThreshold = c.SnapshotThreshold
	rc.NoLegacyTelemetry = true
	rc.Logger = newRaftLogger(c.Logger)
	return rc
}

// Node is a member of the Raft cluster. A node that is not in a configuration yet stays idle until
// a leader adds it.
type Node struct {
	cfg      Config
	log      *slog.Logger
	store    *state.Store
	writes   *diskWatch
	logs     *logStore
	gate     *transportGate
	queue    queue
	inFlight chan struct{} // has an element for each entry that is proposed but not yet applied
	reserved Reservations
	duties   []Duty
	prepare  Preparation // may be nil

	raft            atomic.Pointer[raft.Raft]  // nil before and after Run
	leadership      atomic.Pointer[leadership] // nil unless this node leads
	promotion       atomic.Pointer[promotion]  // the latest one, or nil
	leader          leaderCell
	firstLeaderTerm atomic.Uint64    // term in which a leader was first seen; 0 until then
	leaderships     chan *leadership // holds only the latest leadership
	fenced          atomic.Bool      // the log has replaced a damaged one, and has not caught up; see voteFence
	reloading       sync.Mutex       // held while raft's configuration is changed

	calls           sync.WaitGroup // outstanding calls into raft
	callsMu         sync.Mutex
	stopped         bool                      // rejects new calls; guarded by callsMu
	failedTransfers map[string]failedTransfer // by target voter; guarded by callsMu
}

// Open creates a node; Run starts it. Open writes to the stores only when it bootstraps.
func Open(cfg Config) (*Node, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	gate, err := newTransportGate(cfg.Transport)
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg:             cfg,
		log:             cfg.Logger.With("component", "consensus"),
		store:           cfg.Store,
		gate:            gate,
		queue:           newQueue(),
		inFlight:        make(chan struct{}, maxInFlight),
		leaderships:     make(chan *leadership, 1),
		failedTransfers: map[string]failedTransfer{},
	}
	gate.hold = func(to raft.ServerID, req *raft.AppendEntriesRequest) error {
		n.holdPromotion(to, req)
		return n.holdDeparture(to, req)
	}
	n.leader.changed = make(chan struct{})
	n.writes = newDiskWatch(&n.cfg, n.stalled, n.recovered)
	n.logs, err = newLogStore(cfg.Log, cfg.Snapshots, n.writes)
	if err != nil {
		return nil, err
	}
	n.fenced.Store(errors.Is(n.fence().check(), errCatchingUp))
	if cfg.Bootstrap {
		if err := n.bootstrap(); err != nil {
			return nil, err
		}
	}
	return n, nil
}

func (n *Node) fence() voteFence { return voteFence{n.cfg.Stable, n.cfg.Log, n.cfg.Snapshots} }

func (n *Node) stable() stable { return stable{n.fence(), n.writes} }

// Store returns this node's copy of the committed state. It is updated only while the node is a
// member.
func (n *Node) Store() *state.Store { return n.store }

// cachedEntries is the number of entries cached in memory for followers, regardless of their size.
const cachedEntries = 16

// Run runs the node until ctx is done. It then transfers leadership if possible, waits for its
// goroutines, and returns nil. It returns an error if raft cannot start, a duty fails, or a stalled
// disk prevents shutdown. Run closes the transport but not the stores. It may be called only once.
func (n *Node) Run(ctx context.Context) error {
	notifications := make(chan bool)
	rc := n.cfg.raft()
	rc.NotifyCh = notifications
	if n.fenced.Load() {
		rc.HeartbeatTimeout = fencedTimeout
		rc.ElectionTimeout = fencedTimeout
	}
	cache, err := raft.NewLogCache(cachedEntries, n.logs)
	if err != nil {
		return errors.Join(fmt.Errorf("create log cache: %w", err), n.gate.Close())
	}
	r, err := raft.NewRaft(rc, &fsm{store: n.store, codec: newCodec()}, cache, n.stable(), snapshots{n.cfg.Snapshots, n.logs}, n.gate)
	if err != nil {
		return errors.Join(fmt.Errorf("start raft: %w", err), n.gate.Close())
	}
	n.raft.Store(r)
	n.campaignIfAlone(r)

	// raftCtx is the context of the goroutines that raft needs until it has shut down. If the disk
	// stalls, raft may not shut down until after Run returns.
	raftCtx, cancelRaft := context.WithCancel(context.WithoutCancel(ctx))
	leading, stepDown := context.WithCancelCause(ctx) // context of the duties
	defer stepDown(nil)
	var wg sync.WaitGroup
	wg.Go(func() { n.followLeadership(raftCtx, r, notifications) })
	wg.Go(func() { n.propose(raftCtx, r) })
	wg.Go(func() { n.limitLogSize(raftCtx, r) })
	wg.Go(func() { expireHistory(raftCtx, n.store) })
	dutiesDone := make(chan struct{})
	go func() {
		defer close(dutiesDone)
		if err := n.runDuties(leading, r); err != nil {
			stepDown(err)
		}
	}()

	<-leading.Done()
	failure := context.Cause(leading)
	if ctx.Err() != nil {
		failure = nil
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		n.handOver(raftCtx, r)
		n.writes.stop()
		<-dutiesDone
		n.queue.close()
		n.drainCalls()
		_ = r.Shutdown().Error() // never fails; closes the transport
		cancelRaft()
		wg.Wait()
		n.raft.Store(nil)
		n.updateLeader(nil)
	}()
	return errors.Join(failure, n.awaitStop(stopped))
}

// awaitStop waits for shutdown to finish, but gives up if the disk is stalled: a write that is
// blocked in the kernel cannot be interrupted.
func (n *Node) awaitStop(stopped <-chan struct{}) error {
	for {
		select {
		case <-stopped:
			return nil
		case <-time.After(10 * time.Second):
			if n.writes.isStalled() {
				return errors.New("stop raft: a log write is stalled")
			}
		}
	}
}

// handOver transfers leadership to the most up-to-date responsive voter. It tries each voter once.
func (n *Node) handOver(ctx context.Context, r *raft.Raft) {
	if n.writes.isStalled() {
		return
	}
	for _, name := range n.successors() {
		if r.State() != raft.Leader {
			return
		}
		err := n.transfer(r, name)
		if err == nil {
			n.log.InfoContext(ctx, "transferred leadership", "node", name)
			return
		}
		n.log.InfoContext(ctx, "failed to transfer leadership", "node", name, "err", err)
	}
}
