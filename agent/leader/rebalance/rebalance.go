// Package rebalance spreads running Pods across nodes on request. It plans on a snapshot of the
// cache. A move is an eviction, so the Pod's workload starts the replacement first and honors
// disruption budgets. A Pod with mirrored volumes instead restarts on the node of its mirrors.
package rebalance

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The states of a move.
const (
	Planned = "planned"
	Started = "started"
	Moved   = "moved"
	Failed  = "failed"
	Skipped = "skipped"
)

const (
	// DefaultTimeout is how long a replacement may take to become available.
	DefaultTimeout = 5 * time.Minute
	// maxParallel is the number of workloads that move a Pod at the same time.
	maxParallel = 4
	// maxPlans ends a run in a cluster that changes as fast as it is rebalanced.
	maxPlans = 10
)

// A Request selects the workloads to rebalance. The zero value selects all.
type Request struct {
	Namespace string      // empty means all
	Workloads []state.Key // empty means all in Namespace
	// Allowed reports whether the caller may move the Pods of a workload. Nil allows all.
	Allowed func(workload state.Key) bool
	// WithVolumes allows restarting all Pods of a workload on the node of their mirrors.
	WithVolumes bool
	DryRun      bool
	Timeout     time.Duration // of each move; 0 means DefaultTimeout
}

func (r *Request) selects(key state.Key) bool {
	selected := slices.Contains(r.Workloads, key) || len(r.Workloads) == 0 && (r.Namespace == "" || r.Namespace == key.Namespace)
	return selected && (r.Allowed == nil || r.Allowed(key))
}

// A Snapshotter calls use with controllers that are not running, on a snapshot of the cache.
type Snapshotter func(ctx context.Context, use func(*controller.Term, workload.Planners, *disruption.Controller) error) error

// A Controller rebalances Pods during one term. It is idle unless Run is called.
type Controller struct {
	*controller.Term
	owners    workload.Planners
	evictions *disruption.Controller
	volumes   Volumes
	snapshot  Snapshotter
	running   chan struct{} // held by the Run that moves Pods
	ended     chan struct{}
}

// New returns a Controller for the leader term t.
func New(t *controller.Term, owners workload.Planners, evictions *disruption.Controller, volumes Volumes, snapshot Snapshotter) *Controller {
	return &Controller{
		Term: t, owners: owners, evictions: evictions, volumes: volumes, snapshot: snapshot,
		running: make(chan struct{}, 1), ended: make(chan struct{}),
	}
}

// livePlanner returns a planner on the running cache, which must stay locked while it is used.
func (c *Controller) livePlanner() *planner { return newPlanner(c.Term, c.owners, c.evictions) }

// End makes all calls of Run return consensus.ErrNotLeader.
func (c *Controller) End() { close(c.ended) }

// A run is the state of one call of Run.
type run struct {
	*Controller
	req    Request
	report func(*skeinv1.RebalanceResponse) error

	mu     sync.Mutex // guards failed and serializes report
	failed map[state.Key]bool
}

// Run moves Pods until no move is left, and calls report, which may be nil, for each step. A failed
// move is reported, and its workload is then left alone. If ctx is canceled, so are the moves in
// progress. Run waits for an earlier call to return.
func (c *Controller) Run(ctx context.Context, req Request, report func(*skeinv1.RebalanceResponse) error) error {
	r := &run{Controller: c, req: req, report: report, failed: map[state.Key]bool{}}
	r.req.Timeout = cmp.Or(req.Timeout, DefaultTimeout)
	if err := await(ctx, c, c.Cache.Synced); err != nil {
		return err
	}
	if !req.DryRun {
		select {
		case c.running <- struct{}{}:
			defer func() { <-c.running }()
		case <-c.ended:
			return consensus.ErrNotLeader
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		// Otherwise the workloads of canceled moves would be skipped as unsteady.
		if err := c.until(ctx, cleanupTimeout, c.noMoveRemains); err != nil && !errors.Is(err, errTimedOut) {
			return err
		}
	}
	for plans := 1; ; plans++ {
		moves, skips, err := r.plan(ctx)
		if err != nil {
			return err
		}
		if req.DryRun || len(moves) == 0 {
			return r.describe(moves, skips)
		}
		if plans > maxPlans {
			return r.giveUp(moves)
		}
		if err := r.execute(ctx, moves); err != nil {
			return err
		}
	}
}

// await waits for a signal during the term.
func await(ctx context.Context, c *Controller, signal <-chan struct{}) error {
	select {
	case <-signal:
		return nil
	case <-c.ended:
		return consensus.ErrNotLeader
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (r *run) plan(ctx context.Context) (moves []move, skips map[state.Key]skip, err error) {
	err = r.snapshot(ctx, func(t *controller.Term, owners workload.Planners, budgets *disruption.Controller) error {
		p := newPlanner(t, owners, budgets)
		p.withVolumes = r.req.WithVolumes
		moves, skips = p.plan(ctx, func(key state.Key) bool { return !r.failed[key] && r.req.selects(key) })
		return context.Cause(ctx)
	})
	return moves, skips, err
}

func (r *run) describe(moves []move, skips map[state.Key]skip) (err error) {
	for _, m := range moves {
		err = errors.Join(err, r.sendAll(m, Planned, ""))
	}
	for _, key := range slices.SortedFunc(maps.Keys(skips), state.Key.Compare) {
		err = errors.Join(err, r.send(skips[key].move, Skipped, skips[key].Reason))
	}
	return err
}

func (r *run) giveUp(moves []move) error {
	for _, m := range moves {
		if r.failed[m.workload] {
			continue
		}
		if err := r.send(m, Failed, "the cluster keeps changing"); err != nil {
			return err
		}
	}
	return nil
}

// execute takes the moves in order, because a move may need the capacity that an earlier one frees.
func (r *run) execute(ctx context.Context, moves []move) error {
	for len(moves) > 0 {
		group, ctx := errgroup.WithContext(ctx)
		r.mu.Lock()
		moves = slices.DeleteFunc(moves, func(m move) bool { return r.failed[m.workload] })
		r.mu.Unlock()
		busy := map[state.Key]bool{}
		for ; len(moves) > 0 && len(busy) < maxParallel && !busy[moves[0].workload]; moves = moves[1:] {
			m := moves[0]
			busy[m.workload] = true
			group.Go(func() error { return r.move(ctx, m) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// sendAll reports on each Pod that a move replaces.
func (r *run) sendAll(m move, status, reason string) error {
	for _, part := range m.parts() {
		if err := r.send(part, status, reason); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) send(m move, status, reason string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if status == Failed {
		r.failed[m.workload] = true
	}
	if r.report == nil {
		return nil
	}
	return r.report(&skeinv1.RebalanceResponse{
		Workload: &skeinv1.ObjectRef{Kind: strings.ToLower(m.workload.Kind), Namespace: m.workload.Namespace, Name: m.workload.Name},
		Pod:      m.pod.Key.Name, From: m.pod.Node, To: m.to, State: status, Reason: reason,
	})
}
