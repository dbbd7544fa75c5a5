package apitest

import (
	"context"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Placement is a backend.Placement with prepared answers.
type Placement struct {
	Nodes  []*skeinv1.NodeFailover
	Uneven []state.Key // workloads with one Pod to move
	Notes  []string
	Risks  map[string]*skeinv1.CheckSurvivalResponse
}

// PredictFailover returns p.Nodes.
func (p *Placement) PredictFailover(context.Context, []string, []string) (*skeinv1.PredictFailoverResponse, error) {
	return &skeinv1.PredictFailoverResponse{Nodes: p.Nodes}, nil
}

// CheckSurvival returns the names of the requested objects as the summary. It returns a fix if the
// caller may read the cluster's status.
func (*Placement) CheckSurvival(_ context.Context, req backend.SurvivalRequest) (*skeinv1.CheckSurvivalResponse, error) {
	var names []string
	for _, key := range req.Objects {
		names = append(names, key.Kind+" "+key.Name)
	}

	out := &skeinv1.CheckSurvivalResponse{Summary: strings.Join(names, ", ")}
	if req.ReadsStatus {
		out.Fix = "skein doctor failover"
	}
	return out, nil
}

// Rebalance reports a move for each workload in p.Uneven that req selects.
func (p *Placement) Rebalance(_ context.Context, req backend.RebalanceRequest, report func(*skeinv1.RebalanceResponse) error) error {
	for _, key := range p.Uneven {
		selected := slices.Contains(req.Workloads, key) || len(req.Workloads) == 0 && (req.Namespace == "" || req.Namespace == key.Namespace)
		if !selected || !req.Allowed(key) {
			continue
		}
		if err := report(&skeinv1.RebalanceResponse{Workload: &skeinv1.ObjectRef{Namespace: key.Namespace, Name: key.Name}}); err != nil {
			return err
		}
	}
	return nil
}

// SpreadNotes returns p.Notes.
func (p *Placement) SpreadNotes() []string { return p.Notes }

// SurvivalByNamespace returns p.Risks.
func (p *Placement) SurvivalByNamespace(context.Context, backend.SurvivalRequest) (map[string]*skeinv1.CheckSurvivalResponse, error) {
	return p.Risks, nil
}
