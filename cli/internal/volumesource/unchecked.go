package volumesource

import (
	"archive/tar"
	"context"
	"io"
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
	d := &localDir{meter: meter{report: func(int64, int64) {}}}
	return d.addFile(file, filepath.Base(file), info, addTo(w))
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
