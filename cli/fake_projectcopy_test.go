package cli

import (
	"context"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeCopies supports copies in the modes that have releases.
type fakeCopies struct {
	skeinv1connect.UnimplementedProjectCopyServiceHandler
	fake *fake
}

func (f fakeCopies) SetProjectCopy(ctx context.Context, req *skeinv1.SetProjectCopyRequest) (*skeinv1.SetProjectCopyResponse, error) {
	if !f.fake.hasReleases() {
		return f.UnimplementedProjectCopyServiceHandler.SetProjectCopy(ctx, req)
	}

	allowEgress := req.GetProject() == "pr-open"
	if req.AllowEgress != nil {
		allowEgress = req.GetAllowEgress()
	}
	return &skeinv1.SetProjectCopyResponse{Source: req.GetSource(), AllowEgress: allowEgress}, nil
}
