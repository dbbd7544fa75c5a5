package connect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Apply creates or updates the objects in a manifest.
func (c *ClusterHandler) Apply(ctx context.Context, req *skeinv1.ApplyRequest) (*skeinv1.ApplyResponse, error) {
	list, skipped, warnings, err := c.toApply(ctx, req)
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
	if opt.Copy, err = c.plannedCopy(ctx, req); err != nil {
		return nil, err
	}
	if opt.Prune, err = pruneSelector(req.GetPruneSelector()); err != nil {
		return nil, err
	}
	if len(list) == 0 && skipped == 0 && opt.Prune != nil {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, `to delete them all, use "skein delete" with the same selector`,
			"the manifest is empty, so every object that matches the selector would be pruned; nothing was changed")
	}
	result, err := c.Store.Apply(ctx, c.Writer(ctx), list, opt)
	c.auditApply(ctx, list, opt, result, err)
	if errors.As(err, new(*store.Error)) { // report all errors, not only the first
		return nil, cmp.Or(c.Store.Precheck(ctx, c.Writer(ctx), list, opt), err)
	}
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ApplyResponse{Heeded: true, Applied: backend.Applied(result.Results), Warnings: slices.Concat(skippedWarning(skipped+result.Skipped), warnings, manifest.Warnings(list))}
	for _, r := range result.Results {
		out.Warnings = append(out.Warnings, r.Warnings...)
	}
	if !req.GetDryRun() && !req.GetDiff() && !req.GetMoreFollows() {
		portWarnings, err := c.Diagnoser.PortWarnings(result.Results)
		if err != nil {
			c.Log.Warn("failed to check Service ports", "err", err) // the apply itself succeeded
		}
		out.Warnings = append(out.Warnings, portWarnings...)
	}
	if req.GetDryRun() {
		out.Notes = previews(result.Objects, c.Cfg.Now())
	}
	if (req.GetDryRun() || req.GetDiff()) && req.GetFormat() != skeinv1.Format_FORMAT_UNSPECIFIED {
		out.Document, err = document(result.Objects, req.GetFormat())
	}
	return out, err
}

// previews describes the effects that applying the objects would have, for the kinds that define a
// preview.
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

// toApply parses the manifests of a request and reports the objects that it skipped. If the
// manifests are invalid, it also runs the store's checks, so that the user sees all errors at once.
func (c *ClusterHandler) toApply(ctx context.Context, req *skeinv1.ApplyRequest) (list []manifest.Manifest, skipped int, warnings []string, err error) {
	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	parse := manifest.ParseApplied
	if req.GetAllowUnsupported() {
		parse = manifest.ParseSupported
	}
	list, skipped, warnings, err = parse(ctx, req.GetFilename(), req.GetManifest(), namespace, c.CustomKind)
	if err == nil {
		err = c.awaitLiveMemory(ctx, list)
	}
	if err == nil {
		var unused []string
		list, unused = c.Store.SkipExtensions(c.Writer(ctx), list)
		warnings = append(warnings, unused...)
	}
	if err == nil && req.GetAllowUnsupported() {
		var unavailable []string
		list, unavailable = c.Store.SkipUnavailable(c.Writer(ctx), list)
		warnings = append(warnings, unavailable...)
	}
	if err == nil && req.GetEnforceNamespace() {
		err = manifest.CheckNamespace(list, namespace)
	}
	var invalid *manifest.Error
	if !errors.As(err, &invalid) {
		return list, skipped, warnings, err
	}
	var storeErr *store.Error
	more := c.Store.Precheck(ctx, c.Writer(ctx), manifest.ParsePartial(req.GetFilename(), req.GetManifest(), namespace, c.CustomKind), store.ApplyOptions{Allow: req.GetAllow()})
	if errors.As(more, &storeErr) {
		invalid.More = append(invalid.More, &manifest.Error{Msg: strings.TrimSuffix(storeErr.Message, "; nothing was changed"), Hint: storeErr.Hint})
	}
	return nil, 0, nil, invalid
}

// awaitLiveMemory waits for the memory to decode the stored objects that manifests will change.
func (c *ClusterHandler) awaitLiveMemory(ctx context.Context, list []manifest.Manifest) error {
	memory := 0
	for i := range list {
		if row, ok := c.Cfg.Consensus.Store().Get(list[i].Key()); ok {
			size := inputsize.JSON(row.Body)
			memory += size.Memory()
		}
	}
	return inflight.From(ctx).Wait(ctx, memory)
}

// pruneSelector parses the selector of the objects to prune. It returns nil if the selector is
// empty.
func pruneSelector(selector string) (func(map[string]string) bool, error) {
	if strings.TrimSpace(selector) == "" {
		return nil, nil
	}
	match, err := object.MatchLabels(selector)
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	if match(nil) {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "use a label that only the objects in this manifest have, such as -l app=shop",
			"the selector %q also matches objects without labels; nothing was changed", selector)
	}
	return match, nil
}

// document renders the objects of a dry run as they would be stored.
func document(objects []object.Object, format skeinv1.Format) ([]byte, error) {
	if isTable(format) {
		return nil, backend.BadRequest("the result of a dry run can only be shown as yaml, json or name")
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

// checkRelease does a dry run of all objects of a release, together with its deletions.
func (c *ClusterHandler) checkRelease(ctx context.Context, req *skeinv1.ApplyRequest, remove []state.Key) (*releases.Checked, error) {
	list, _, warnings, err := c.toApply(ctx, req)
	if err != nil {
		return nil, err
	}
	if err := releases.CheckScope(req.GetNamespace(), list, remove); err != nil {
		return nil, err
	}

	opt := store.ApplyOptions{DryRun: true, Force: req.GetForce(), Allow: req.GetAllow(), Remove: remove}
	opt.Copy, err = c.plannedCopy(ctx, req)
	if err != nil {
		return nil, err
	}

	result, err := c.Store.Apply(ctx, c.Writer(ctx), list, opt)
	c.auditApply(ctx, list, opt, result, err)
	if err != nil {
		return nil, err
	}

	out := &releases.Checked{Manifests: list, Results: result.Results, Warnings: append(warnings, manifest.Warnings(list)...)}
	for i := range result.Results {
		out.Warnings = append(out.Warnings, result.Results[i].Warnings...)
	}
	return out, nil
}
