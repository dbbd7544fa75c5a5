package cli

import (
	"context"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type fakePlacement struct {
	skeinv1connect.UnimplementedPlacementServiceHandler
	fake    *fake
	deposed atomic.Bool
}

func inShop(kind, name string) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: kind, Namespace: "shop", Name: name}
}

func (p *fakePlacement) PredictFailover(_ context.Context, req *skeinv1.PredictFailoverRequest) (*skeinv1.PredictFailoverResponse, error) {
	quorum := &skeinv1.QuorumFailover{Kept: true, Summary: "2 of 3 voters remain"}
	web := &skeinv1.WorkloadFailover{Object: inShop("deployment", "web"), Outcome: "continues", Summary: "2 other Pods keep running; 1 Pod moves to n3"}
	safe := &skeinv1.NodeFailover{Node: "n1", Quorum: quorum, Workloads: []*skeinv1.WorkloadFailover{web}}
	if len(req.GetNodes()) > 0 {
		return &skeinv1.PredictFailoverResponse{Nodes: []*skeinv1.NodeFailover{safe}}, nil
	}
	const fix = "skein volume mirror data -n shop"
	return &skeinv1.PredictFailoverResponse{Nodes: []*skeinv1.NodeFailover{{
		Node: "n2", Problems: 2, Quorum: quorum,
		Workloads: []*skeinv1.WorkloadFailover{
			{Object: inShop("deployment", "db"), Outcome: "down", Problem: true, Summary: "1 Pod waits", Fix: fix},
			{Object: inShop("deployment", "cache"), Outcome: "interrupted", Summary: "1 Pod moves to n1"},
			web,
		},
		Volumes: []*skeinv1.VolumeFailover{{Claim: inShop("persistentvolumeclaim", "data"), Loss: "all", Problem: true, Summary: "all data", Fix: fix}},
	}, safe}}, nil
}

func (p *fakePlacement) CheckSurvival(ctx context.Context, _ *skeinv1.CheckSurvivalRequest) (*skeinv1.CheckSurvivalResponse, error) {
	switch p.fake.currentMode() {
	case "survival-denied":
		return nil, apiError(connect.CodePermissionDenied, clierr.ExitForbidden, "", "permission denied")
	case "survival-fails":
		return nil, apiError(connect.CodeInternal, clierr.ExitFailed, "", "cannot read the members")
	case "unanswered":
		<-ctx.Done()
		return nil, ctx.Err()
	case "fragile":
		return &skeinv1.CheckSurvivalResponse{
			Summary: "deployment/web would not survive the loss of a node: claim data is not mirrored",
			Fix:     `run "skein volume mirror data -n shop"`,
		}, nil
	}
	return &skeinv1.CheckSurvivalResponse{}, nil
}

func (p *fakePlacement) Rebalance(_ context.Context, req *skeinv1.RebalanceRequest, stream skeinv1connect.PlacementServiceRebalanceServerStream) error {
	send := func(state, reason string) error {
		return stream.Send(&skeinv1.RebalanceResponse{Workload: inShop("deployment", "web"), Pod: "web-1", From: "n1", To: "n3", State: state, Reason: reason})
	}
	switch mode := p.fake.currentMode(); {
	case req.GetDryRun():
		return send("planned", "")
	case req.GetNamespace() != "":
		return nil
	case len(req.GetWorkloads()) > 0:
		return send("skipped", "a rollout is in progress")
	case mode == "problems":
		return send("failed", "its replacement failed")
	case !p.deposed.Swap(true):
		if err := send("started", ""); err != nil {
			return err
		}
		return apiError(connect.CodeUnavailable, clierr.ExitNoLeader, "", "no leader")
	}
	return send("moved", "")
}
