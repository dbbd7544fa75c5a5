package lab

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/agent/volume/dockervolume/view"
)

// removeTree is like os.RemoveAll, but also removes the immutable directories that a host has below its views.
func removeTree(dir string) error {
	err := os.RemoveAll(dir)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}

	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		return view.SetImmutable(path, false)
	})
	if err != nil {
		return err
	}
	return os.RemoveAll(dir)
}
