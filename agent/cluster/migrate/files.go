package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Dirs are the directories of a node.
type Dirs struct {
	Data      string
	Snapshots string // empty if the node saves none
}

// Files converts the files of a node whose data directory has the given format.
func Files(dirs Dirs, format uint32) error {
	for _, m := range pending(format) {
		if m.files == nil {
			continue
		}
		if err := m.files(dirs); err != nil {
			return fmt.Errorf("migrate the data directory: %s: %w", m.name, err)
		}
	}
	return nil
}

// removeTemporaryFiles deletes what interrupted writes left under the names that releases up to 0.2.0
// used. The names of today's temporary files start with a dot.
func removeTemporaryFiles(dirs Dirs) error {
	errs := []error{
		removeMatching(filepath.Join(dirs.Data, "identity"), "*.new-*"),
		removeMatching(filepath.Join(dirs.Data, "records"), "[^.]*.new"),
	}
	if dirs.Snapshots != "" {
		errs = append(errs, removeMatching(dirs.Snapshots, "skein-*.snap.new"))
	}
	return errors.Join(errs...)
}

func removeMatching(dir, pattern string) error {
	names, err := fs.Glob(os.DirFS(dir), pattern)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}
