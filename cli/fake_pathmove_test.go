package cli

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakePlacements are those of the mode "placed". The server has no claim named ghost.
const fakePlacements = `{"kind":"List","items":[{"metadata":{"namespace":"shop","name":"project"},
	"spec":{"node":"n1","directory":"/srv/shop","paths":[{"path":"/srv/shop/ghost"}]},
	"status":{"move":{"id":"earlier","phase":"Ended"}}}]}`

// fakePathMoves moves only /srv/shop/ghost.
type fakePathMoves struct {
	skeinv1connect.UnimplementedPathMoveServiceHandler
}

func (fakePathMoves) PlanPathMove(_ context.Context, req *skeinv1.MovePathsRequest) (*skeinv1.PathMovePlan, error) {
	plan := &skeinv1.PathMovePlan{Services: []string{"db"}}
	for _, path := range req.GetPaths() {
		if path != "/srv/shop/ghost" {
			return nil, apiError(connect.CodeFailedPrecondition, clierr.ExitFailed, "its paths are: /srv/shop/ghost", "project shop does not mount %s", path)
		}
		plan.Paths = append(plan.Paths, &skeinv1.PlannedPath{Path: path, Claim: "dir-ghost", Bytes: 3 << 30})
	}
	return plan, nil
}

func (fakePathMoves) MovePaths(_ context.Context, _ *skeinv1.MovePathsRequest, stream skeinv1connect.PathMoveServiceMovePathsServerStream) error {
	return stream.Send(&skeinv1.AwaitResponse{Done: true})
}
