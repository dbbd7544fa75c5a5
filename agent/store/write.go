package store

import (
	"context"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Subresources through which clients write.
const (
	SubresourceStatus = manifest.SubresourceStatus
	SubresourceScale  = manifest.SubresourceScale
)

// A WriteRequest creates or replaces one object.
type WriteRequest struct {
	// Object is the complete object in its stored form, with its final name and managedFields.
	// Write does not modify it.
	Object      object.Object
	Subresource string // empty, SubresourceStatus, SubresourceScale or one of a Pod
	Expect      uint64 // version that Object is based on; 0 creates it
	DryRun      bool   // run all checks but do not commit
}

// Write creates or replaces one object. It ignores the fields that the cluster sets, and the status
// unless the request is for that subresource. A write that changes nothing keeps the object's
// version. If the object's version is not req.Expect, the error is a [*state.ConflictError].
//
// A custom object must come from [crd.Registry.Prepare], which determines its status and generation.
func (s *Store) Write(ctx context.Context, by Writer, req WriteRequest) (Result, error) {
	kind := object.KindOf(req.Object)
	switch {
	case kind == nil || kind.Fields == nil && kind.Name != object.KindEvent && !request.IsExtension(kind.Name):
		return Result{}, reject.Errorf(MethodNotAllowed, "", "only the cluster writes objects of this kind")
	case req.Expect == 0 && kind.Name == object.KindNode:
		msg, hint := object.RefusedKind(kind.Name)
		return Result{}, reject.Errorf(MethodNotAllowed, hint, "%s", msg)
	case kind.Name == object.KindEvent:
		if err := s.eventRates.admit(by.Name, s.cfg.Now()); err != nil {
			return Result{}, err
		}
	}
	key := object.KeyOf(req.Object)
	var podSubresource string
	if manifest.IsPodSubresource(req.Subresource) {
		podSubresource = req.Subresource
	}
	return s.Change(ctx, by, Options{DryRun: req.DryRun}, Change{
		Key: key, Expect: req.Expect, Subresource: podSubresource,
		Draft: func(_ context.Context, w *request.Write) error {
			switch {
			case req.Expect == 0 && (w.Before != nil || lookup.IsSystemClass(key)):
				return reject.Errorf(AlreadyExists, "", "%s already exists", describe.Key(key))
			case req.Expect == 0:
				if err := lookup.CheckNamespace(s.state(), key.Namespace, nil); err != nil {
					return err
				}
			case w.Before == nil:
				return reject.NotFoundError(*kind, key.Namespace, key.Name)
			}
			w.Tracked = true
			return w.Rules.Replace(w, req.Object, req.Subresource)
		},
		Also: s.workloads.ReportMissingAccount,
	})
}

// Patch patches one object. version selects one of the versions of a custom kind. Patch also
// returns results for the Deployments that roll out because they use the object.
func (s *Store) Patch(ctx context.Context, by Writer, opt Options, key state.Key, version string, req *skeinv1.PatchRequest) (Result, []Result, error) {
	set := request.NewSet(by, opt, Change{
		Key: key, Expect: req.GetExpectVersion(), MustExist: true,
		Draft: func(ctx context.Context, w *request.Write) error { return w.Rules.Patch(ctx, w, version, req) },
	})
	if err := s.run(ctx, set); err != nil {
		return Result{}, nil, err
	}
	followers, err := s.workloads.Followers(set)
	return set.Writes[0].Result, followers, err
}
