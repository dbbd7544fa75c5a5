package connect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Patch changes one object by a patch, of whichever sort.
func (c *ClusterHandler) Patch(ctx context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	if dry := req.GetDryRun(); dry != nil {
		return c.dryRunPatch(ctx, dry)
	}
	done, followers, err := c.patch(ctx, req, false)
	if err != nil {
		return nil, err
	}
	return &skeinv1.PatchResponse{Applied: backend.AppliedOne(done), Followers: backend.Applied(followers), Warnings: done.Warnings}, nil
}

// dryRunPatch checks a patch as Patch does, and answers with what the object would be.
func (c *ClusterHandler) dryRunPatch(ctx context.Context, req *skeinv1.PatchRequest) (*skeinv1.PatchResponse, error) {
	done, _, err := c.patch(ctx, req, true)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.PatchResponse{Applied: backend.AppliedOne(done), Warnings: done.Warnings}
	if req.GetFormat() != skeinv1.Format_FORMAT_UNSPECIFIED {
		out.Document, err = document([]object.Object{done.Object}, req.GetFormat())
	}
	return out, err
}

func (c *ClusterHandler) patch(ctx context.Context, req *skeinv1.PatchRequest, dry bool) (store.Result, []store.Result, error) { //nolint:revive // dry is a fact, not a mode
	role := backend.RoleEdit
	ref, kind, err := c.Resolve(req.GetObject())
	if err != nil {
		return store.Result{}, nil, err
	}
	if kind.Writer == object.RoleAdmin {
		role = backend.RoleAdmin
	}
	if err := backend.Need(ctx, role); err != nil {
		return store.Result{}, nil, err
	}
	return c.Store.Update(ctx, c.Writer(ctx), kind, ref.GetNamespace(), ref.GetName(), store.UpdateOptions{Expect: req.GetExpectVersion(), DryRun: dry},
		func(open *state.Row) (*manifest.Patched, error) { return manifest.Patch(open, req) })
}

// Delete ends objects, and what they own with them.
func (c *ClusterHandler) Delete(ctx context.Context, req *skeinv1.DeleteRequest) (*skeinv1.DeleteResponse, error) {
	if err := backend.Need(ctx, backend.RoleEdit); err != nil {
		return nil, err
	}
	refs, past, err := c.objectsToDelete(req)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.DeleteResponse{Warnings: leftOut(past)}
	going := map[state.Key]bool{}
	for _, ref := range refs {
		kind, _ := object.Lookup(ref.GetKind())
		going[state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}] = true
	}
	for _, ref := range refs {
		kind, _ := object.Lookup(ref.GetKind()) // it is resolved
		if err := c.mayDelete(ctx, kind, ref.GetName()); err != nil {
			return nil, err
		}
		key := state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}
		needed, err := c.Store.Readers(key, func(key state.Key) bool { return going[key] })
		if err != nil {
			c.Log.Warn("cannot tell who reads a deleted object", "key", key.String(), "err", err)
		}
		kept := cmp.Or(c.keptData(ctx, key), c.claimsWith(ctx, key), c.keptVolume(ctx, key, req.GetGraceSeconds()), needed)
		done, err := c.Store.Delete(ctx, kind, ref.GetNamespace(), ref.GetName(), req.GetGraceSeconds())
		if req.GetIgnoreNotFound() && backend.HasCode(err, connect.CodeNotFound) {
			continue
		}
		if err != nil {
			one := errors.As(err, new(*store.Error)) // about this object; anything else will befall the others, too
			if !req.GetKeepGoing() || !one && len(out.GetDeleted())+len(out.GetFailures()) == 0 {
				return nil, err
			}
			if out.Failures = append(out.Failures, c.failure(ctx, ref, err)); !one {
				break
			}
			continue
		}
		if out.Deleted = append(out.Deleted, backend.AppliedOne(done)); kept != "" {
			out.Warnings = append(out.Warnings, kept)
		}
	}
	return out, nil
}

// failure tells what became of one object of several, so it says nothing of the others.
func (c *ClusterHandler) failure(ctx context.Context, ref *skeinv1.ObjectRef, err error) *skeinv1.Failure {
	_, text, info := c.Explain(ctx, err)
	return &skeinv1.Failure{Object: ref, Message: strings.TrimSuffix(text, "; nothing was changed"), Info: info}
}

// objectsToDelete lists what a request means, each with its full name.
func (c *ClusterHandler) objectsToDelete(req *skeinv1.DeleteRequest) (refs []*skeinv1.ObjectRef, past int, err error) {
	if len(req.GetManifest()) > 0 {
		list, past, err := manifests(req)
		if err != nil {
			return nil, 0, err
		}
		slices.SortStableFunc(list, func(a, b manifest.Manifest) int {
			return int(b.Kind.Restore) - int(a.Kind.Restore) // the other way round
		})
		for _, m := range list {
			refs = append(refs, backend.RefOf(m.Key()))
		}
		return refs, past, nil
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
			return nil, 0, backend.BadRequest("say which %s to delete, by name or with -l", kind.Plural)
		}
		match, err := object.MatchLabels(req.GetLabelSelector())
		if err != nil {
			return nil, 0, backend.BadRequest("%v", err)
		}
		for _, row := range c.Cfg.Consensus.Store().List(kind.Name, full.GetNamespace(), "") {
			if match(object.Labels(row)) && c.Store.CheckNotKept(row) == nil { // what is kept with a revision goes with it
				refs = append(refs, backend.RefOf(row.Key))
			}
		}
	}
	return refs, past, nil
}
