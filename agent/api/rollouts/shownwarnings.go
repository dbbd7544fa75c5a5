package rollouts

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ListShownWarnings returns the digests of the warnings of a project's last successful apply. A warning
// may quote a variable, so the caller must be allowed to apply the project.
func (r *handler) ListShownWarnings(ctx context.Context, req *skeinv1.ListShownWarningsRequest) (*skeinv1.ListShownWarningsResponse, error) {
	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	if err := r.authorizeApply(ctx, namespace); err != nil {
		return nil, err
	}

	h, err := object.ReadHistory(r.Cfg.Consensus.Store(), object.ProjectHistoryKey(namespace))
	if err != nil {
		return nil, err
	}
	return &skeinv1.ListShownWarningsResponse{Digests: h.ShownWarnings}, nil
}

// RecordShownWarnings replaces the digests that ListShownWarnings returns.
func (r *handler) RecordShownWarnings(ctx context.Context, req *skeinv1.RecordShownWarningsRequest) (*skeinv1.RecordShownWarningsResponse, error) {
	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	if err := r.authorizeApply(ctx, namespace); err != nil {
		return nil, err
	}
	if r.Cfg.Releases == nil {
		return nil, errNoReleases
	}

	err := r.Cfg.Releases.RecordShownWarnings(ctx, namespace, req.GetDigests())
	return &skeinv1.RecordShownWarningsResponse{}, err
}
