package install

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// place atomically replaces target with the file source. It uses a hard link where possible, so
// that a rollback needs no disk space.
func place(source, target string) error {
	info, err := os.Stat(source)
	if err != nil {
		return err
	}
	if current, err := os.Stat(target); err == nil && os.SameFile(info, current) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
		return err
	}
	temp := atomicfile.TempPath(target)
	if err := os.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if resolved, err := filepath.EvalSymlinks(source); err != nil || os.Link(resolved, temp) != nil {
		if err := copyFile(source, temp, info.Mode().Perm()); err != nil {
			return err
		}
	}
	return os.Rename(temp, target)
}

func copyFile(source, target string, mode fs.FileMode) error {
	f, err := os.Open(source)
	if err != nil {
		return err
	}
	defer f.Close()
	return writeFile(target, mode, f)
}

// writeFile creates a durable file with exactly the given mode. It removes the file on failure.
func writeFile(path string, mode fs.FileMode, content io.Reader) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	if _, err = io.Copy(f, content); err == nil {
		err = errors.Join(f.Chmod(mode), f.Sync())
	}
	if err = errors.Join(err, f.Close()); err != nil {
		_ = os.Remove(path) // report the original error
	}
	return err
}

// syncTree makes a directory and all of its content durable.
func syncTree(root string) error {
	return filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return atomicfile.SyncDir(path) // also syncs a file
	})
}
