package volumeswap

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/project/holder"
)

// DiskOf returns the file system of a path, which need not exist.
func DiskOf(path string) (Disk, error) {
	existing := path
	for !exists(existing) {
		existing = filepath.Dir(existing)
	}

	var file unix.Statx_t
	var system unix.Statfs_t
	err := errors.Join(unix.Statx(unix.AT_FDCWD, existing, 0, unix.STATX_TYPE, &file), unix.Statfs(existing, &system))
	if err != nil {
		return Disk{}, &fs.PathError{Op: "stat", Path: existing, Err: err}
	}
	return Disk{
		Device: unix.Mkdev(file.Dev_major, file.Dev_minor), Size: int64(system.Blocks) * system.Frsize, Free: int64(system.Bavail) * system.Frsize,
		MountPoint: existing == path && file.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0,
	}, nil
}

// mkdirPrivate creates a directory whose files inherit no ACL.
func mkdirPrivate(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil {
		return err
	}
	err := unix.Lremovexattr(path, "system.posix_acl_default")
	if err != nil && !errors.Is(err, unix.ENODATA) && !errors.Is(err, unix.ENOTSUP) {
		return &fs.PathError{Op: "remove the default ACL of", Path: path, Err: err}
	}
	return nil
}

func createHolder(dir string) error { return holder.Create(dir) }

func removeEmptyHolder(dir string) error { return holder.RemoveEmpty(dir) }

// SyncFileSystem writes everything on the file system of a directory to its disk.
func SyncFileSystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()

	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return &fs.PathError{Op: "sync", Path: path, Err: err}
	}
	return nil
}

// CanRename reports whether an entry of one directory can be renamed into another, which need not exist.
func CanRename(from, to string) bool {
	for !exists(to) {
		to = filepath.Dir(to)
	}
	source, sourceErr := DiskOf(from)
	destination, destinationErr := DiskOf(to)
	if sourceErr != nil || destinationErr != nil || source.Device != destination.Device {
		return false
	}

	// Two mounts of one file system are separate too. The kernel checks that before it looks for the name.
	const missing = ".skein-no-such-file"
	err := unix.Rename(filepath.Join(from, missing), filepath.Join(to, missing))
	return errors.Is(err, unix.ENOENT)
}
