package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// editedFolders returns the local files and directories that have changed since apply last copied
// them into their claims. It skips those that it cannot compare; apply reports them.
func (t *cluster) editedFolders(ctx context.Context, folders []compose.Folder) []compose.Folder {
	return slices.DeleteFunc(slices.Clone(folders), func(folder compose.Folder) bool {
		claim, _, err := t.read(ctx, &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: t.namespace, Name: folder.Claim})
		recorded, _ := field(claim, "metadata", "annotations", compose.FolderAnnotation).(string)
		if err != nil || recorded == "" {
			return true
		}
		sum, err := folderSum(localPath(folder))
		return err != nil || sum == recorded
	})
}

// warnUnappliedEdits warns if workloads mount local files that were edited after the last apply. In
// Docker, a restart picks such edits up. A restart needs no Compose file, so errors are ignored.
func (s *session) warnUnappliedEdits(c *cli.Context, cluster *cluster, workloads []*skeinv1.ObjectRef) {
	options := projectOptions(c, namedFolder(c))
	if options.Files = options.Find(); len(options.Files) == 0 || !s.appliedFrom(c, cluster.namespace, options) {
		return
	}
	options.Name, options.Stored = cluster.namespace, s.storedFunc(c)
	project, err := compose.Convert(c.Context, options)
	if err != nil {
		return
	}
	var mounts []string
	for _, o := range project.Objects {
		if slices.ContainsFunc(workloads, func(ref *skeinv1.ObjectRef) bool { return shown(ref) == shown(refOfObject(cluster, o)) }) {
			mounts = append(mounts, o.Mounts()...)
		}
	}
	folders := slices.DeleteFunc(slices.Clone(project.Folders), func(f compose.Folder) bool {
		return !slices.Contains(mounts, "persistentvolumeclaim/"+f.Claim)
	})
	var edits []string
	for _, folder := range cluster.editedFolders(c.Context, folders) {
		edits = append(edits, folder.At+": "+shownPath(folder.Path))
	}
	for _, d := range cluster.editedFileObjects(c.Context, project, mounts) {
		edits = append(edits, d.At+": the source of "+d.Object)
	}
	for _, edit := range edits {
		fmt.Fprintf(s.stderr, "warning: %s has changed since the last apply; the restart uses the old files\n", clean(edit))
	}
	if len(edits) > 0 {
		fmt.Fprintln(s.stderr, `hint: run "skein apply -f ." before the restart`)
	}
}

// editedFileObjects returns the Secrets and ConfigMaps among mounts that apply would change.
func (t *cluster) editedFileObjects(ctx context.Context, project *compose.Manifest, mounts []string) []compose.Document {
	documents, err := project.Documents()
	documents = slices.DeleteFunc(documents, func(d compose.Document) bool { return !isFiles(d) || !slices.Contains(mounts, d.Object) })
	if err != nil || len(documents) == 0 {
		return nil
	}
	request := joined(project, documents).request(&skeinv1.ApplyRequest{Namespace: t.namespace})
	request.DryRun = true
	answer, err := t.Apply(ctx, request)
	if err != nil {
		return nil
	}
	actions := actionsOf(answer)
	return slices.DeleteFunc(documents, func(d compose.Document) bool { return actions[d.Object] != "configured" })
}
