package connect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/manifest"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/printer"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Apply makes the cluster's objects what a manifest says.
func (c *ClusterHandler) Apply(ctx context.Context, req *skeinv1.ApplyRequest) (*skeinv1.ApplyResponse, error) {
	if err := backend.Need(ctx, backend.RoleEdit); err != nil {
		return nil, err
	}
	list, skipped, left, err := c.toApply(ctx, req)
	if err != nil {
		return nil, err
	}
	for i := range list {
		list[i].Alone = req.GetCreateOnly()
		if req.GetIfUnchanged() {
			list[i].IfUnchanged()
		}
	}
	opt := store.ApplyOptions{Create: req.GetCreateOnly(), Force: req.GetForce(), DryRun: req.GetDryRun(), Diff: req.GetDiff(), Allow: req.GetAllow()}
	if opt.Prune, err = pruneSelector(req.GetPruneSelector()); err != nil {
		return nil, err
	}
	if len(list) == 0 && skipped == 0 && opt.Prune != nil {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "to delete them is \"skein delete\", with the same selector",
			"the manifest names nothing that stays, so that all objects of the set would be pruned; nothing was changed")
	}
	done, err := c.Store.Apply(ctx, c.Writer(ctx), list, opt)
	if errors.As(err, new(*store.Error)) { // there may be more of them
		return nil, cmp.Or(c.Store.Refusals(c.Writer(ctx), list, opt), err)
	}
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ApplyResponse{Heeded: true, Applied: backend.Applied(done.Results), Warnings: slices.Concat(leftOut(skipped+done.Skipped), left, manifest.Doubts(list))}
	for _, r := range done.Results {
		out.Warnings = append(out.Warnings, r.Warnings...)
	}
	if !req.GetDryRun() && !req.GetDiff() && !req.GetMoreFollows() {
		lacking, err := c.Diagnoser.PortWarnings(done.Results)
		if err != nil {
			c.Log.Warn("cannot check the ports of Services", "err", err) // what was asked for is done
		}
		out.Warnings = append(out.Warnings, lacking...)
	}
	if req.GetDryRun() {
		out.Notes = previews(done.Objects, c.Cfg.Now())
	}
	if (req.GetDryRun() || req.GetDiff()) && req.GetFormat() != skeinv1.Format_FORMAT_UNSPECIFIED {
		out.Document, err = document(done.Objects, req.GetFormat())
	}
	return out, err
}

// previews says what would come of objects, as far as their kinds tell.
func previews(objects []object.Object, now time.Time) (out []string) {
	for _, obj := range objects {
		if preview := object.KindOf(obj).Preview; preview != nil {
			if text := preview(obj, now); text != "" {
				out = append(out, text)
			}
		}
	}
	return out
}

// toApply reads the manifests of a request, and tells what it left out of them. If they have
// faults, it also finds out what else speaks against them: a person hears all in one round.
func (c *ClusterHandler) toApply(ctx context.Context, req *skeinv1.ApplyRequest) (list []manifest.Manifest, past int, left []string, err error) {
	namespace := backend.NamespaceOr(req.GetNamespace())
	parse := manifest.ParseApplied
	if req.GetAllowUnsupported() {
		parse = manifest.ParseSupported
	}
	list, past, left, err = parse(req.GetFilename(), req.GetManifest(), req.GetFileLines(), namespace)
	if err == nil && req.GetEnforceNamespace() {
		err = manifest.Within(list, namespace)
	}
	var faults *manifest.Error
	if !errors.As(err, &faults) {
		return list, past, left, err
	}
	var refused *store.Error
	more := c.Store.Refusals(c.Writer(ctx), manifest.Readable(req.GetFilename(), req.GetManifest(), namespace), store.ApplyOptions{Allow: req.GetAllow()})
	if errors.As(more, &refused) {
		faults.More = append(faults.More, &manifest.Error{Msg: strings.TrimSuffix(refused.Message, "; nothing was changed"), Hint: refused.Hint})
	}
	return nil, 0, nil, faults
}

// pruneSelector reads which objects may be deleted; nil: none.
func pruneSelector(selector string) (func(map[string]string) bool, error) {
	if strings.TrimSpace(selector) == "" {
		return nil, nil
	}
	match, err := object.MatchLabels(selector)
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	if match(nil) {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "name a label that all objects of the set have, and no others: -l app=shop",
			"the selector %q matches objects without labels too; nothing was changed", selector)
	}
	return match, nil
}

// document writes objects that are not stored as they would be.
func document(objects []object.Object, format skeinv1.Format) ([]byte, error) {
	if drawn(format) {
		return nil, backend.BadRequest("objects that are not there yet are shown as yaml, json or name")
	}
	rows := make([]*state.Row, 0, len(objects))
	for _, obj := range objects {
		row, err := manifest.Preview(obj)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return printer.Document(rows, format, true)
}
