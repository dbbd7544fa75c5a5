package agent

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/rebalance"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// placement implements backend.Placement.
type placement struct{ *leader.Leader }

func (p placement) PredictFailover(ctx context.Context, nodes, impaired []string) (*skeinv1.PredictFailoverResponse, error) {
	return p.Leader.PredictFailover(ctx, failover.Request{Nodes: nodes, Impaired: impaired})
}

func (p placement) CheckSurvival(ctx context.Context, req backend.SurvivalRequest) (*skeinv1.CheckSurvivalResponse, error) {
	return p.Leader.CheckSurvival(ctx, failover.SurvivalRequest(req))
}

func (p placement) Rebalance(ctx context.Context, req backend.RebalanceRequest, report func(*skeinv1.RebalanceResponse) error) error {
	return p.Leader.Rebalance(ctx, rebalance.Request(req), report)
}

func (p placement) SurvivalByNamespace(ctx context.Context, req backend.SurvivalRequest) (map[string]*skeinv1.CheckSurvivalResponse, error) {
	return p.Leader.SurvivalByNamespace(ctx, failover.SurvivalRequest(req))
}
