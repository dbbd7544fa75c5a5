package diagnose

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// PredictFailover reports what would happen if each of nodes, or each of all nodes, failed now.
func (dg *Diagnoser) PredictFailover(ctx context.Context, nodes []string) (*skeinv1.PredictFailoverResponse, error) {
	if !dg.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	for _, name := range nodes {
		if _, ok := dg.SharedNode(name); !ok {
			return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: name})
		}
	}
	impaired, err := dg.ImpairedVoters()
	if err != nil {
		return nil, err
	}
	return dg.Cfg.Placement.PredictFailover(ctx, nodes, impaired)
}

// CheckSurvival summarizes which objects would not survive the loss of a node. It sets req.Impaired.
func (dg *Diagnoser) CheckSurvival(ctx context.Context, req backend.SurvivalRequest) (_ *skeinv1.CheckSurvivalResponse, err error) {
	if !dg.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	if req.Impaired, err = dg.ImpairedVoters(); err != nil {
		return nil, err
	}
	return dg.Cfg.Placement.CheckSurvival(ctx, req)
}

// ImpairedVoters returns the voters that cannot vote.
func (dg *Diagnoser) ImpairedVoters() (impaired []string, _ error) {
	members, _, err := dg.Cfg.Consensus.Members()
	if err != nil {
		return nil, err
	}
	health := dg.Cfg.Peers.Health()
	for _, m := range members {
		node, ok := dg.SharedNode(m.Name)
		if m.Voter && ok && !dg.checkVoter(&Overview{}, node, countsTowardQuorum(node, health[m.Name].State == "alive" || m.Name == dg.Cfg.Name)) {
			impaired = append(impaired, m.Name)
		}
	}
	return impaired, nil
}
