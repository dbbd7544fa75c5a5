package cli

import (
	"context"
	"errors"
	"io"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type fakeClusterBackups struct {
	skeinv1connect.UnimplementedClusterBackupServiceHandler
	fake *fake
}

func (fakeClusterBackups) SurveyHostPaths(context.Context, *skeinv1.SurveyHostPathsRequest) (*skeinv1.SurveyHostPathsResponse, error) {
	return &skeinv1.SurveyHostPathsResponse{}, nil
}

// RestoreCluster restores one Deployment. In "pinned" mode the Deployment is pinned to a missing
// node. The modes "current" and "reads-origin" add further results.
func (f fakeClusterBackups) RestoreCluster(_ context.Context, stream skeinv1connect.ClusterBackupServiceRestoreClusterServerStream) (*skeinv1.RestoreClusterResponse, error) {
	first, err := stream.Receive()
	for err == nil {
		_, err = stream.Receive()
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	web := &skeinv1.ObjectRef{Kind: "deployment", Namespace: "default", Name: "web"}
	out := &skeinv1.RestoreClusterResponse{}
	if first.GetStart().GetPhase() != skeinv1.RestorePhase_RESTORE_PHASE_PREPARE {
		out.Applied = []*skeinv1.Applied{{Object: web, Action: "created", Awaitable: true}}
	}

	start := first.GetStart()
	if f.fake.currentMode() == "current" {
		out.Into = start.GetInto()
		out.Steps = 2
		out.PausedSchedules = []string{"nightly"}
		out.PausedTargets = []string{"ops"}
		if start.GetInto() != "" {
			out.Notes = []string{"left out ingress/web of " + start.GetNamespace()}
		}
		if start.GetStep() == 2 {
			web.Name = "second"
		}
	}
	if f.fake.currentMode() == "reads-origin" {
		answerWithOrigin(start, out)
	}
	if f.fake.currentMode() == "moved-path" {
		out.MovedPaths = []*skeinv1.MovedPath{{Namespace: "shop", Path: "/srv/shop/uploads", Claim: "uploads"}}
	}
	if f.fake.currentMode() == "pinned" {
		out.Unschedulable = []*skeinv1.UnschedulableWorkload{{Object: web, Reason: "deployment default/web is pinned to node old1"}}
	}
	return out, nil
}
