//go:build unix

// Package holder manages the directories that hide a user's replaced files from Git.
package holder

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Create creates a directory for files that are set aside, which Git ignores. It belongs to the
// owner of its parent. It does nothing if holder is "".
func Create(holder string) error {
	if holder == "" {
		return nil
	}
	parent, err := os.OpenRoot(filepath.Dir(holder)) // the owner cannot redirect the writes with a link
	if err != nil {
		return err
	}
	defer func() { _ = parent.Close() }() // it only names the directory
	info, err := parent.Stat(".")
	if err != nil {
		return err
	}

	name := filepath.Base(holder)
	if err := parent.Mkdir(name, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	ignore := filepath.Join(name, inplace.IgnoreFile)
	if err := parent.RemoveAll(ignore); err != nil {
		return err
	}
	file, err := parent.OpenFile(ignore, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()

	owner := info.Sys().(*syscall.Stat_t)
	_ = parent.Lchown(name, int(owner.Uid), int(owner.Gid)) // not every file system has owners
	_ = file.Chown(int(owner.Uid), int(owner.Gid))
	if _, err := file.WriteString("*\n"); err != nil {
		return err
	}
	return errors.Join(file.Sync(), atomicfile.SyncDir(filepath.Dir(holder)))
}

// RemoveEmpty removes the result of Create if it has none of the user's files.
func RemoveEmpty(holder string) error {
	if !isDir(holder) {
		return nil
	}
	entries, err := os.ReadDir(holder)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name() != inplace.IgnoreFile {
			return nil
		}
	}

	parent, err := os.OpenRoot(filepath.Dir(holder)) // as in Create
	if err != nil {
		return err
	}
	defer func() { _ = parent.Close() }() // it only names the directory

	name := filepath.Base(holder)
	if err := parent.RemoveAll(filepath.Join(name, inplace.IgnoreFile)); err != nil {
		return err
	}
	return parent.Remove(name)
}

func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}
