package backup

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/extract"
)

// extractInnerPaths completes the copy of a host directory with the paths in it that are parts of their own,
// such as another disk or another project's directory. It adds their files to result.
func (b *chosenBackup) extractInnerPaths(ctx context.Context, opt *extractOptions, result *extract.Result) error {
	dir := &clusterbackup.SavedPath{Node: opt.hostPath.Node, Path: path.Join(opt.hostPath.Path, opt.request.Path)}
	for _, p := range b.Contents.MissingPaths {
		if missing := (&clusterbackup.SavedPath{Node: p.Node, Path: p.Path}); missing.IsBelow(dir) {
			opt.request.Notice("the backup lacks " + p.Path + ": " + p.Reason)
		}
	}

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
