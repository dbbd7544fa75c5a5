package volumesource

import (
	"archive/tar"
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/cli/internal/volumearchive"
)

// CopyDir adds a local directory to w, even if it is empty or has the lock of a database. It fails if a
// file changes meanwhile.
func CopyDir(ctx context.Context, w *volumearchive.Writer, dir string, progress func(done, total int64)) error {
	return readDir(ctx, dir, &Options{IgnoreLocks: true, Progress: progress}, addTo(w))
}

// CopyFile adds one local file to w, under its base name.
func CopyFile(w *volumearchive.Writer, file string) error {
	info, err := os.Lstat(file)
	if err != nil {
		return err
	}
	return NewCopier(w, func(int64, int64) {}).Add(file, filepath.Base(file), info)
}

// A Copier adds the local files that its caller selects to an archive. It keeps hard links and holes.
type Copier struct {
	dir localDir
	add addFunc
}

// NewCopier returns a Copier. The total that it passes to progress is 0.
func NewCopier(w *volumearchive.Writer, progress func(done, total int64)) *Copier {
	dir := localDir{meter: meter{report: progress}}
	return &Copier{dir: dir, add: addTo(w)}
}

// Add adds a local file or directory, without its entries, under a name in the volume.
func (c *Copier) Add(file, name string, info fs.FileInfo) error {
	return c.dir.addFile(file, name, info, c.add)
}

// addTo drops the attributes that belong to a host, as an import does, but reports no findings.
func addTo(w *volumearchive.Writer) addFunc {
	found := inspection{opt: &Options{IgnoreLocks: true}}
	return func(name string, h *tar.Header, content io.Reader) error {
		if err := found.add(name, h); err != nil {
			return err
		}
		return w.Add(name, h, content)
	}
}
