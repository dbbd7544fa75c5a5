package leader

import (
	"context"
	"errors"
	"log/slog"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/preemption"
	"github.com/skein-dev/skein/agent/leader/rebalance"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// readOnly keeps the controllers of a snapshot from writing.
type readOnly struct{ controller.Consensus }

func (readOnly) Commit(context.Context, *logv1.Txn) (uint64, error) {
	return 0, errors.New("a snapshot of the cache is read-only")
}

// withSnapshot calls use with planners that are not running, on a new cache that is loaded from the
// store. However long that takes, it delays no controller. Only one snapshot exists at a time,
// because each needs as much memory as the cache.
func (l *Leader) withSnapshot(ctx context.Context, live *controller.Term, use func(*controller.Term, workload.Planners, *disruption.Controller) error) error {
	select {
	case l.snapshot <- struct{}{}:
		defer func() { <-l.snapshot }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	cfg := live.Config
	cfg.Consensus = readOnly{cfg.Consensus}
	cfg.Admitter = nil
	t := controller.NewTerm(cfg, slog.New(slog.DiscardHandler))
	owners := workload.Planners{}
	defer t.Close()
	budgets := disruption.New(t, owners)
	t.Cache.Subscribe(t.Cache.Quotas())
	subscribe(t.Cache, append(addPlanners(t, owners, budgets), budgets.Controllers()...))
	if err := t.Cache.Load(ctx, t.Store, live.Cache); err != nil {
		return err
	}
	return use(t, owners, budgets)
}

func (l *Leader) newRebalancer(live *controller.Term, owners workload.Planners, evictions *disruption.Controller, volumes rebalance.Volumes) *rebalance.Controller {
	snapshot := func(ctx context.Context, use func(*controller.Term, workload.Planners, *disruption.Controller) error) error {
		return l.withSnapshot(ctx, live, use)
	}
	return rebalance.New(live, owners, evictions, volumes, snapshot)
}

// PredictFailover reports what would happen if each of the requested nodes failed now. The caller
// must not hold the cache's lock.
func (l *Leader) PredictFailover(ctx context.Context, req failover.Request) (out *skeinv1.PredictFailoverResponse, err error) {
	err = l.withFailoverSnapshot(ctx, func(s failover.Snapshot) error {
		out, err = failover.Predict(ctx, s, req)
		return err
	})
	return out, err
}

// CheckSurvival summarizes which objects would not survive the loss of a node. It reports nothing
// if the cluster is too small for anything to survive. The caller must not hold the cache's lock.
func (l *Leader) CheckSurvival(ctx context.Context, req failover.SurvivalRequest) (out *skeinv1.CheckSurvivalResponse, err error) {
	out = &skeinv1.CheckSurvivalResponse{}
	err = l.withSurvivalSnapshot(ctx, req, func(s failover.Snapshot) error {
		out, err = failover.CheckSurvival(ctx, s, req)
		return err
	})
	return out, err
}

// SurvivalByNamespace is like CheckSurvival for each namespace. It omits those that would survive.
func (l *Leader) SurvivalByNamespace(ctx context.Context, req failover.SurvivalRequest) (out map[string]*skeinv1.CheckSurvivalResponse, err error) {
	err = l.withSurvivalSnapshot(ctx, req, func(s failover.Snapshot) error {
		out, err = failover.SurvivalByNamespace(ctx, s, req)
		return err
	})
	return out, err
}

// withSurvivalSnapshot is like withFailoverSnapshot, but skips use if there is nothing to report.
func (l *Leader) withSurvivalSnapshot(ctx context.Context, req failover.SurvivalRequest, use func(failover.Snapshot) error) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	if len(req.Objects) == 0 || len(r.Store.List(object.KindNode, "", "")) < storage.MinMirrorNodes {
		return nil
	}
	return l.withFailoverSnapshot(ctx, use)
}

func (l *Leader) withFailoverSnapshot(ctx context.Context, use func(failover.Snapshot) error) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	members, _, err := l.cfg.Voting.Members()
	if err != nil {
		return err
	}
	return l.withSnapshot(ctx, r.Term, func(t *controller.Term, owners workload.Planners, budgets *disruption.Controller) error {
		volumes, err := replica.New(t, replica.Config{Budgets: budgets, Generation: l.cfg.Generation}).Forecast(r.volumes)
		if err != nil {
			return err
		}
		return use(failover.Snapshot{Term: t, Owners: owners, Preemption: preemption.New(t, budgets), Volumes: volumes, Members: members})
	})
}

// Rebalance spreads Pods across nodes. See [rebalance.Controller.Run]. The caller must hold neither
// the turn nor the cache's lock.
func (l *Leader) Rebalance(ctx context.Context, req rebalance.Request, report func(*skeinv1.RebalanceResponse) error) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.rebalancer.Run(ctx, req, report)
}

// SpreadNotes describes the workloads whose replicas share a node without need. It returns nil if
// this node is not the leader.
func (l *Leader) SpreadNotes() []string {
	if r := l.active(); r != nil {
		return r.rebalancer.Notes()
	}
	return nil
}
