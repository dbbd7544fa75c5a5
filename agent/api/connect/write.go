package connect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Patch applies a patch of any supported type to one object.
func (c *ClusterHandler) Patch(ctx context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	if dry := req.GetDryRun(); dry != nil {
		return c.dryRunPatch(ctx, dry)
	}
	result, followers, err := c.patch(ctx, req, false)
	if err != nil {
		return nil, err
	}
	return &skeinv1.PatchResponse{Applied: backend.AppliedOne(result), Followers: backend.Applied(followers), Warnings: result.Warnings}, nil
}

// dryRunPatch validates a patch and returns the resulting object without storing it.
func (c *ClusterHandler) dryRunPatch(ctx context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	result, _, err := c.patch(ctx, req, true)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.PatchResponse{Applied: backend.AppliedOne(result), Warnings: result.Warnings}
	if req.GetFormat() != skeinv1.Format_FORMAT_UNSPECIFIED {
		out.Document, err = document([]object.Object{result.Object}, req.GetFormat())
	}
	return out, err
}

func (c *ClusterHandler) patch(ctx context.Context, req *skeinv1.PatchRequest, dry bool) (store.Result, []store.Result, error) {
	ref, kind, err := c.Resolve(req.GetObject())
	if err != nil {
		return store.Result{}, nil, err
	}
	key := state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}
	row, _ := c.Cfg.Consensus.Store().Get(key)
	if err := manifest.ReservePatch(ctx, row, req); err != nil {
		return store.Result{}, nil, err
	}
	var version string
	if object.IsCustom(kind.Name) {
		_, served, err := c.LookupCustom(req.GetObject().GetKind())
		if err != nil {
			return store.Result{}, nil, err
		}
		version = served.Name
	}
	return c.Store.Patch(ctx, c.Writer(ctx), store.Options{DryRun: dry}, key, version, req)
}

// Delete deletes objects and the objects they own.
func (c *ClusterHandler) Delete(ctx context.Context, req *skeinv1.DeleteRequest) (*skeinv1.DeleteResponse, error) {
	if req.GetPropagation() != "" && len(req.GetObjects())+len(req.GetManifest()) == 0 {
		return &skeinv1.DeleteResponse{PropagationSupported: true}, nil
	}
	opt := store.DeleteOptions{
		Grace:       new(req.GetGraceSeconds()),
		Propagation: cmp.Or(metav1.DeletionPropagation(req.GetPropagation()), metav1.DeletePropagationBackground),
	}
	refs, skipped, err := c.objectsToDelete(ctx, req)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.DeleteResponse{Warnings: skippedWarning(skipped)}
	deleting := map[state.Key]bool{}
	services := map[state.Key]int{}
	for i, ref := range refs {
		key, _, _ := c.KeyOf(ref) // the next loop handles errors
		deleting[key] = true
		service := state.Key{Kind: object.KindService, Namespace: key.Namespace, Name: key.Name}
		if j, listed := services[service]; listed && key.Kind == object.KindEndpoints {
			refs[i], refs[j] = refs[j], refs[i] // deleting the Service first would also delete them
		} else if key == service {
			services[service] = i
		}
	}
	for _, ref := range refs {
		key, kind, err := c.KeyOf(ref)
		if err != nil {
			continue // the definition is gone, and so are its objects
		}
		if err := c.authorizeDelete(ctx, kind, ref.GetNamespace(), ref.GetName()); err != nil {
			return nil, err
		}
		inUse, err := c.Store.InUseWarning(key, func(key state.Key) bool { return deleting[key] })
		if err != nil {
			c.Log.Warn("failed to find users of deleted object", "key", key.String(), "err", err)
		}
		warning := cmp.Or(c.claimDataWarning(ctx, key), c.statefulSetClaimsWarning(ctx, key), c.volumeDataWarning(ctx, key, req.GetGraceSeconds()), inUse)
		if opt.Propagation == metav1.DeletePropagationOrphan && kind.PodTemplate != nil {
			warning = "" // its Pods keep their claims
		}
		result, err := c.Store.Change(ctx, c.Writer(ctx), store.Options{}, store.Deletion(key, opt))
		c.AuditResult(ctx, authz.OnKey("delete", key), err)
		if req.GetIgnoreNotFound() && backend.HasCode(err, connect.CodeNotFound) {
			continue
		}
		if err != nil {
			objectSpecific := errors.As(err, new(*store.Error)) // other errors would affect the remaining objects too
			if !req.GetKeepGoing() || !objectSpecific && len(out.GetDeleted())+len(out.GetFailures()) == 0 {
				return nil, err
			}

			out.Failures = append(out.Failures, c.failure(ctx, ref, err))
			if !objectSpecific {
				break
			}
			continue
		}
		out.Warnings = append(out.Warnings, result.Warnings...)
		out.Deleted = append(out.Deleted, backend.AppliedOne(result))
		if warning != "" {
			out.Warnings = append(out.Warnings, warning)
		}
	}
	return out, nil
}

// failure describes the error for one of several objects. It strips "; nothing was changed",
// because that suffix refers to the whole request.
func (c *ClusterHandler) failure(ctx context.Context, ref *skeinv1.ObjectRef, err error) *skeinv1.Failure {
	_, text, info := c.Explain(ctx, err)
	return &skeinv1.Failure{Object: ref, Message: strings.TrimSuffix(text, "; nothing was changed"), Info: info}
}

// objectsToDelete resolves a request to a list of fully qualified references.
func (c *ClusterHandler) objectsToDelete(ctx context.Context, req *skeinv1.DeleteRequest) (refs []*skeinv1.ObjectRef, skipped int, err error) {
	if len(req.GetManifest()) > 0 {
		list, skipped, err := manifests(ctx, req, c.CustomKind)
		if err != nil {
			return nil, 0, err
		}
		slices.SortStableFunc(list, func(a, b manifest.Manifest) int {
			return int(b.Kind.Restore) - int(a.Kind.Restore) // reverse restore order
		})
		for _, m := range list {
			refs = append(refs, backend.RefOf(m.Key()))
		}
		return refs, skipped, nil
	}
	for _, ref := range req.GetObjects() {
		if ref.GetNamespace() == "" {
			ref.Namespace = req.GetNamespace()
		}
		full, kind, err := c.Resolve(ref)
		if err != nil {
			return nil, 0, err
		}
		if full.GetName() != "" {
			refs = append(refs, full)
			continue
		}
		if req.GetLabelSelector() == "" {
			return nil, 0, backend.BadRequest("specify the %s to delete by name or with -l", kind.Plural)
		}
		match, err := object.MatchLabels(req.GetLabelSelector())
		if err != nil {
			return nil, 0, backend.BadRequest("%v", err)
		}
		for _, row := range c.Cfg.Consensus.Store().List(kind.Name, full.GetNamespace(), "") {
			if match(object.Labels(row)) && c.Store.CheckNotRevisionCopy(row) == nil { // a revision's copies are deleted with the revision
				refs = append(refs, backend.RefOf(row.Key))
			}
		}
	}
	return refs, skipped, nil
}
