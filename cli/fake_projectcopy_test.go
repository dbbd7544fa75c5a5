package cli

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type fakeCopies struct {
	skeinv1connect.UnimplementedProjectCopyServiceHandler
}

func (fakeCopies) SetProjectCopy(_ context.Context, req *skeinv1.SetProjectCopyRequest) (*skeinv1.SetProjectCopyResponse, error) {
	if req.GetProject() == req.GetSource() {
		return nil, apiError(connect.CodeInvalidArgument, clierr.ExitFailed, "", "a project cannot be its own preview")
	}

	allowEgress := req.GetProject() == "pr-open"
	if req.AllowEgress != nil {
		allowEgress = req.GetAllowEgress()
	}
	return &skeinv1.SetProjectCopyResponse{Source: req.GetSource(), AllowEgress: allowEgress}, nil
}
