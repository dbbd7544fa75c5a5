// Package testcgroup cleans up after the Docker Engines that tests and benchmarks run.
package testcgroup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// RemoveAll removes a top-level cgroup and its descendants from every hierarchy. It fails while they
// have processes.
func RemoveAll(name string) error {
	roots, err := filepath.Glob("/sys/fs/cgroup/*/" + name)
	if err != nil {
		return err
	}
	var dirs []string
	var errs []error
	for _, root := range append(roots, "/sys/fs/cgroup/"+name) {
		errs = append(errs, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
			case entry.IsDir():
				dirs = append(dirs, path)
			case entry.Name() == "freezer.state": // in cgroup v1, SIGKILL has no effect on a frozen process
				err = os.WriteFile(path, []byte("THAWED"), 0) //nolint:gosec // G122: a cgroup contains no symbolic links
			}
			return ignoreMissing(err)
		}))
	}
	for _, dir := range slices.Backward(dirs) {
		errs = append(errs, ignoreMissing(os.Remove(dir)))
	}
	return errors.Join(errs...)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
