package backup

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/extract"
)

// extractInnerPaths completes the copy of a host directory with the paths in it that are parts of their own,
// such as another disk or another project's directory. It adds their files to result.
func (b *chosenBackup) extractInnerPaths(ctx context.Context, opt *extractOptions, result *extract.Result) error {
	dir := opt.extractedPath()
	parts := slices.DeleteFunc(b.Contents.Of(clusterbackup.HostPath), func(p clusterbackup.Part) bool { return !p.Path.IsBelow(dir) })
	slices.SortFunc(parts, func(a, b clusterbackup.Part) int { return strings.Compare(a.Path.Path, b.Path.Path) })

	for _, part := range parts {
		name := strings.TrimPrefix(part.Path.Path, dir.Path+"/")
		parent, err := createInside(result.Target, path.Dir(name))
		if err != nil {
			return err
		}

		request := extract.Request{To: parent, Name: path.Base(name), Replace: opt.request.Replace, Notice: opt.request.Notice}
		inner, err := b.extractWhole(ctx, part, request)
		if err != nil {
			return b.location.explain(err)
		}
		result.Files += inner.Files
		result.Bytes += inner.Bytes
		result.Failed += inner.Failed
		result.Outside = append(result.Outside, inner.Outside...)
	}
	return nil
}

// extractedPath returns the host path that is copied.
func (o *extractOptions) extractedPath() *clusterbackup.SavedPath {
	return &clusterbackup.SavedPath{Node: o.hostPath.Node, Path: path.Join(o.hostPath.Path, o.request.Path)}
}

// checkInnerPaths returns an error for each path in the copied host directory that the backup lacks.
func (b *chosenBackup) checkInnerPaths(opt *extractOptions) error {
	var errs []error
	for _, p := range b.Contents.MissingPaths {
		missing := &clusterbackup.SavedPath{Node: p.Node, Path: p.Path}
		if !missing.IsBelow(opt.extractedPath()) {
			continue
		}
		if isStoredElsewhere(p) {
			opt.request.Notice("the backup lacks " + p.Path + ": " + p.Reason)
			continue
		}

		hint := ""
		if last := b.lastCopyOfPath(p.Node, p.Path); last != nil {
			hint = "extract that path with --from " + last.ID + ", the last backup that has it"
		}
		errs = append(errs, clierr.Failed(hint, "the copy lacks %s: %s", textutil.Sanitize(p.Path), textutil.Sanitize(p.Reason)))
	}
	return clierr.Join(errs)
}

// extractWhole copies all files of a host path.
func (b *chosenBackup) extractWhole(ctx context.Context, part clusterbackup.Part, request extract.Request) (*extract.Result, error) {
	volume, err := extract.Open(ctx, b.Backup, part, clusterbackup.PathMember)
	if err != nil {
		return nil, err
	}
	if part.Path.File {
		if request.Path, err = volume.OnlyFile(); err != nil {
			return nil, err
		}
	}
	return volume.Extract(ctx, request)
}

// createInside creates a directory below dir, and returns its local name. It fails if a link leads out of dir.
func createInside(dir, name string) (string, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return "", err
	}
	defer func() { _ = root.Close() }() // it has no data to flush

	name = filepath.FromSlash(name)
	return filepath.Join(dir, name), root.MkdirAll(name, 0o755)
}
