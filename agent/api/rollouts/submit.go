package rollouts

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// SubmitRelease checks a release as the caller, and passes it to the leader. The store authorizes each
// object, so a caller who may write only some workloads can submit those.
func (r *handler) SubmitRelease(ctx context.Context, req *skeinv1.SubmitReleaseRequest) (*skeinv1.SubmitReleaseResponse, error) {
	if req.GetApply().GetNamespace() == "" {
		return nil, backend.BadRequest("the release names no namespace")
	}

	namespace := req.GetApply().GetNamespace()
	restricted := !r.Allowed(ctx, applyPermission(namespace))
	if restricted {
		req.Coverage = nil // it examines the whole project
	}
	if restricted && req.GetTrial() != nil { // it stops and reverts the whole project
		return nil, r.authorizeApply(ctx, namespace)
	}
	if !restricted && !req.GetApply().GetDryRun() && req.GetBase() == "" {
		return nil, backend.CheckCLI(backend.UnknownFormat)
	}

	for _, files := range req.GetFiles() {
		if err := r.Authorize(ctx, write.FilesPermission(namespace, files.GetClaim())); err != nil {
			return nil, err
		}
	}

	if r.CheckRelease == nil {
		return nil, errNoReleases
	}
	remove, err := r.keysOf(req.GetRemove())
	if err != nil {
		return nil, err
	}
	if restricted {
		if err := r.authorizeSome(ctx, req.GetApply(), remove); err != nil {
			return nil, err
		}
	}
	if r.Cfg.Releases == nil {
		return nil, errNoReleases
	}

	var checked *releases.Checked
	check := func(ctx context.Context) (_ *releases.Checked, err error) {
		checked, err = r.CheckRelease(ctx, req.GetApply(), remove)
		return checked, err
	}

	resp, err := r.Cfg.Releases.SubmitRelease(ctx, releases.SubmitRequest{
		SubmitReleaseRequest: req, User: userName(ctx), Submitter: r.Submitter(ctx), Restricted: restricted, Check: check,
	})
	if err != nil {
		return nil, err
	}

	resp.Applied = backend.Applied(checked.Results)
	resp.Warnings = checked.Warnings
	if s, err := object.DirectoriesOf(r.Cfg.Consensus.Store(), namespace); err == nil { // the release is stored, and status reports the error
		resp.DirectoryProblems = backend.DirectoryProblems(s.Unsaved)
	}
	return resp, nil
}

// authorizeSome keeps a caller who may write none of a release's objects from locking the project. The dry run
// alone would pass if no object changes.
func (r *handler) authorizeSome(ctx context.Context, req *skeinv1.ApplyRequest, remove []state.Key) error {
	checked, err := r.CheckRelease(ctx, req, remove)
	if err != nil {
		return err
	}

	for i := range checked.Manifests {
		key := checked.Manifests[i].Key()
		if r.Allowed(ctx, authz.OnKey("patch", key)) || r.Allowed(ctx, authz.OnKey("create", key)) {
			return nil
		}
	}
	return r.Denial(ctx, applyPermission(req.GetNamespace()))
}

// authorizeApply checks that the caller may change a whole project. It is not part of the procedures' plans,
// so that calls without a change stay out of the audit log, which has the writes.
func (r *handler) authorizeApply(ctx context.Context, namespace string) error {
	return r.Authorize(ctx, applyPermission(namespace))
}

func applyPermission(namespace string) authz.Attributes {
	return authz.Action("patch", "apps", "deployments").In(namespace, "")
}

// keysOf returns the keys of objects that manifests can create, each once.
func (r *handler) keysOf(refs []*skeinv1.ObjectRef) ([]state.Key, error) {
	var keys []state.Key
	for _, given := range refs {
		ref, kind, err := r.Resolve(given)
		if err != nil {
			return nil, err
		}
		if !kind.Manifest {
			return nil, backend.BadRequest("a release cannot delete a %s", kind.Singular)
		}
		keys = append(keys, state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()})
	}

	slices.SortFunc(keys, state.Key.Compare)
	return slices.Compact(keys), nil
}

// CancelRelease cancels the steps of a release that have not begun.
func (r *handler) CancelRelease(ctx context.Context, req *skeinv1.CancelReleaseRequest) (*skeinv1.CancelReleaseResponse, error) {
	if r.Cfg.Releases == nil {
		return nil, errNoReleases
	}

	summary, err := r.Cfg.Releases.CancelRelease(ctx, userName(ctx), backend.NamespaceOrDefault(req.GetNamespace()), req.GetId())
	return &skeinv1.CancelReleaseResponse{Summary: summary}, err
}
