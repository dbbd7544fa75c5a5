package controller

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"time"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Consensus gives access to the replicated state.
type Consensus interface {
	Store() *state.Store
	Commit(ctx context.Context, txn *logv1.Txn) (uint64, error)
	// Reserve delays other writes to keys until release is called. The caller must hold the turn,
	// because a delayed controller would otherwise keep it.
	Reserve(ctx context.Context, keys []state.Key) (exempt context.Context, release func())
	// Confirm checks that a quorum still follows this leader.
	Confirm(ctx context.Context) error
}

// A Config holds the dependencies of all controllers.
type Config struct {
	Name      string // this node's name
	Consensus Consensus
	// DiskFree returns the free bytes of a node's disk and whether they are known. If nil, none are
	// known.
	DiskFree func(node string) (int64, bool)
	// Load returns a node's load, from 0 to 1, and whether the load is known. If nil, no load is
	// known.
	Load   func(node string) (float64, bool)
	Now    func() time.Time // wall clock for reported times
	UID    func() string
	Sealer object.Sealer // encrypts Secrets; nil if there are none
	Random func() uint64
	Format func() uint32 // stored format that all nodes support; nil means the newest
	Ranges networking.Ranges
	// Admitter admits the Pods, Jobs and claims that controllers create. If nil, no webhook is called.
	Admitter Admitter
}

// A Term holds the state that controllers share during one leadership term.
type Term struct {
	Config
	Log          *slog.Logger
	Store        *state.Store
	Cache        *cache.Cache
	Events       *recorder
	Returns      Returns
	authorizer   *authz.Authorizer
	drafts       *drafts
	turn         chan struct{} // held while planning and writing; see TakeTurn
	loadsUpdated time.Time     // last update of node loads in the view
}

func NewTerm(cfg Config, log *slog.Logger) *Term {
	t := &Term{Config: cfg, Log: log, Store: cfg.Consensus.Store(), Cache: cache.New(log, cfg.Now), turn: make(chan struct{}, 1)}
	t.Events = newRecorder(t)
	t.drafts = newDrafts(t)
	t.authorizer = authz.New(cfg.Consensus.Store)
	return t
}

// Close cancels the term's webhook calls and releases its watches. The controllers must have stopped.
func (t *Term) Close() {
	t.drafts.close()
	t.authorizer.Close()
}

// Format returns the newest stored format that all nodes support. Writing a newer format is unsafe:
// a node with an older build may become the leader, and would reject user changes to objects with
// unknown fields.
func (t *Term) Format() uint32 {
	if t.Config.Format == nil {
		return math.MaxUint32
	}
	return t.Config.Format()
}

// TakeTurn waits for the exclusive right to plan and write. The caller releases the turn once the
// cache reflects the caller's writes. This way no controller plans with capacity that another has
// just used, or creates a Pod that another has just created. The turn does not lock any data, and
// readers do not wait for it.
func (t *Term) TakeTurn(ctx context.Context) (release func(), err error) {
	select {
	case t.turn <- struct{}{}:
		return func() { <-t.turn }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Commit commits a transaction and waits until the cache has applied it.
func (t *Term) Commit(ctx context.Context, ops []*logv1.Op) (uint64, error) {
	changes := false
	cached := false
	for _, op := range ops {
		changes = changes || !op.GetCheck()
		cached = cached || !op.GetCheck() && t.Cache.Follows(op.GetKey().GetKind())
	}
	if !changes {
		return 0, nil
	}
	index, err := t.Consensus.Commit(ctx, &logv1.Txn{Ops: ops})
	if !IsConflict(err) { // after any other error, the transaction may still be applied
		t.drafts.consume(ops)
	}
	if err != nil || !cached {
		return index, err
	}
	return index, t.Cache.Await(ctx, index)
}

// Step calls next for key, retrying on conflicts. next returns the delay after which to reconcile
// again if nothing changes.
func (t *Term) Step(ctx context.Context, key state.Key, next func(context.Context, state.Key) (time.Duration, error)) error {
	for try := 0; ; try++ {
		requeueAfter, err := next(ctx, key)
		switch {
		case IsConflict(err) && try < 10:
			t.Cache.AwaitChange(ctx)
		case err == nil && requeueAfter > 0:
			return reconcile.After(requeueAfter)
		default:
			return err
		}
	}
}

// IsConflict reports whether a transaction failed because the rows it was based on have changed.
// The caller should read and plan again.
func IsConflict(err error) bool {
	var c *state.ConflictError
	return errors.As(err, &c)
}

const loadInterval = time.Second

// UpdateLoads refreshes the nodes' loads and free disk space in the view, at most once a second. The
// caller holds the cache's lock.
func (t *Term) UpdateLoads() {
	if time.Since(t.loadsUpdated) < loadInterval {
		return
	}
	t.loadsUpdated = time.Now()
	for name := range t.Cache.Nodes {
		if t.Load != nil {
			if load, ok := t.Load(name); ok {
				t.Cache.View.SetLoad(name, load)
			}
		}
	}
	t.UpdateDisks()
}

// UpdateDisks gives the ledger the gossiped free space of the nodes, which it uses for those that
// have sent nothing better. The caller holds the cache's lock.
func (t *Term) UpdateDisks() {
	if t.DiskFree == nil {
		return
	}
	for name := range t.Cache.Nodes {
		if free, ok := t.DiskFree(name); ok {
			t.Cache.View.Disks.Measure(name, ledger.Measurement{Source: ledger.Gossip, Free: free})
		}
	}
}
