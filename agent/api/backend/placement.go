package backend

import (
	"context"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Placement answers questions about where Pods run. It works only while this node leads.
type Placement interface {
	// PredictFailover predicts the failure of each of nodes, or of all nodes if there are none.
	// impaired lists the voters that cannot vote.
	PredictFailover(ctx context.Context, nodes, impaired []string) (*skeinv1.PredictFailoverResponse, error)
	// CheckSurvival summarizes which objects would not survive the loss of a node.
	CheckSurvival(ctx context.Context, req SurvivalRequest) (*skeinv1.CheckSurvivalResponse, error)
	// SurvivalByNamespace is like CheckSurvival for each namespace. It omits those that would survive.
	SurvivalByNamespace(ctx context.Context, req SurvivalRequest) (map[string]*skeinv1.CheckSurvivalResponse, error)
	// Rebalance moves Pods until they are spread evenly, and reports each step.
	Rebalance(ctx context.Context, req RebalanceRequest, report func(*skeinv1.RebalanceResponse) error) error
	// SpreadNotes describes the workloads whose replicas share a node without need.
	SpreadNotes() []string
}

// A SurvivalRequest selects the objects for CheckSurvival.
type SurvivalRequest struct {
	Objects     []state.Key
	Impaired    []string // voters that cannot vote
	ReadsStatus bool     // the caller may read the cluster's status
}

// A RebalanceRequest selects the workloads to rebalance.
type RebalanceRequest struct {
	Namespace string      // empty means all
	Workloads []state.Key // empty means all in Namespace
	// Allowed reports whether the caller may move the Pods of a workload.
	Allowed func(workload state.Key) bool
	// WithVolumes allows restarting all Pods of a workload on the node of their mirrors.
	WithVolumes bool
	DryRun      bool
	Timeout     time.Duration // of each move; 0 means the default
}
