package convert

import (
	"context"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// EditedDirs returns the local files and directories that have changed since apply last copied them
// into their claims. It skips any that it cannot compare, because apply reports those errors.
func EditedDirs(ctx context.Context, cluster *client.Cluster, dirs []compose.LocalCopy) []compose.LocalCopy {
	return slices.DeleteFunc(slices.Clone(dirs), func(dir compose.LocalCopy) bool {
		return !localfiles.IsEdited(ctx, cluster, dir)
	})
}

// WarnUnappliedEdits warns if workloads mount local files that were edited after the last apply. In
// Docker, a restart would pick up such edits, but here it does not. Errors are ignored, because a
// restart does not require the Compose file.
func WarnUnappliedEdits(ctx context.Context, opt *options.Options, cluster *client.Cluster, workloads []*skeinv1.ObjectRef) {
	input := opt.Compose
	input.Files = input.Find()
	if len(input.Files) == 0 || !appliedFrom(ctx, opt, cluster.Namespace, input) {
		return
	}
	input.Name = cluster.Namespace
	input.Stored = live.StoredFunc(opt)
	project, err := compose.Convert(ctx, input)
	if err != nil {
		return
	}
	var mounts []string
	for _, o := range project.Objects {
		if slices.ContainsFunc(workloads, func(ref *skeinv1.ObjectRef) bool {
			return resource.FormatRef(ref) == resource.FormatRef(live.ObjectRef(cluster, o))
		}) {
			mounts = append(mounts, o.Mounts()...)
		}
	}
	dirs := slices.DeleteFunc(slices.Clone(project.LocalCopies), func(f compose.LocalCopy) bool {
		return !slices.Contains(mounts, "persistentvolumeclaim/"+f.Claim)
	})
	var edits []string
	for _, dir := range EditedDirs(ctx, cluster, dirs) {
		edits = append(edits, dir.At+": "+localfiles.DisplayPath(dir.Path))
	}
	for _, d := range editedFileObjects(ctx, cluster, project, mounts) {
		edits = append(edits, d.At+": the source of "+d.Object)
	}
	for _, edit := range edits {
		fmt.Fprintf(opt.Session.Stderr, "warning: %s has changed since the last apply; the restart uses the old files\n", textutil.Sanitize(edit))
	}
	if len(edits) > 0 {
		fmt.Fprintln(opt.Session.Stderr, "hint: "+opt.Session.Qualify(`run "skein apply -f ." before the restart`))
	}
}

// editedFileObjects returns the mounted Secrets and ConfigMaps that an apply would change.
func editedFileObjects(ctx context.Context, cluster *client.Cluster, project *compose.Manifest, mounts []string) []compose.Document {
	documents, err := project.Documents()
	documents = slices.DeleteFunc(documents, func(d compose.Document) bool { return !manifest.IsFiles(d) || !slices.Contains(mounts, d.Object) })
	if err != nil || len(documents) == 0 {
		return nil
	}
	request := manifest.NewRequest(manifest.FromDocuments(project, documents), &skeinv1.ApplyRequest{Namespace: cluster.Namespace})
	request.DryRun = true
	resp, err := cluster.Apply(ctx, request)
	if err != nil {
		return nil
	}
	actions := manifest.ActionsByObject(resp)
	return slices.DeleteFunc(documents, func(d compose.Document) bool { return actions[d.Object] != "configured" })
}
