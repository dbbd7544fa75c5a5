package rollouts

import (
	"context"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/updates"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// InstallUpdate previews or starts the available update of a project as the caller.
func (r *handler) InstallUpdate(ctx context.Context, req *skeinv1.InstallUpdateRequest) (*skeinv1.SubmitReleaseResponse, error) {
	if r.Cfg.Releases == nil {
		return nil, errNoReleases
	}

	install := updates.InstallRequest{
		Namespace: backend.NamespaceOrDefault(req.GetNamespace()), ID: req.GetId(), Preview: true, User: userName(ctx), Submitter: r.Submitter(ctx),
	}
	preview, err := r.install(ctx, install)
	if err != nil {
		return nil, err
	}

	repeated := preview.GetPlan() == nil
	if repeated || req.GetConfirmed() == nil {
		return preview, nil
	}
	if !proto.Equal(preview.GetPlan(), req.GetConfirmed()) {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "review the new plan", "the update has changed meanwhile; nothing was changed")
	}
	install.Preview = false
	return r.install(ctx, install)
}

func (r *handler) install(ctx context.Context, req updates.InstallRequest) (*skeinv1.SubmitReleaseResponse, error) {
	resp, err := r.Cfg.Releases.InstallUpdate(ctx, req)
	if resp.GetHeldBy() != "" {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "try again when it has finished", "%s is in progress", resp.GetHeldBy())
	}
	return resp, err
}
