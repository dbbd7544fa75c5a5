// Package view mounts a directory read-only in the place from which it was renamed.
//
// Each view has a systemd unit that mounts it at boot. The units need no program of skein's, and are also the
// only record of the views.
package view

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A View shows the directory Source at Path.
type View struct {
	Cluster string `json:"cluster"` // the ID of the cluster that maintains it
	Source  string `json:"source"`
	Path    string `json:"path"`
}

// Host has the views of this machine.
type Host struct{ UnitDir string }

// Show mounts a view, now and at each boot. It replaces any other one at the path. If the directory there has
// files, they are renamed to aside.
func (h Host) Show(v View, aside string) error {
	if err := h.writeUnit(v); err != nil {
		return err
	}
	if v.isMounted() {
		return nil
	}

	if err := unmount(v.Path); err != nil {
		return err
	}
	if err := createMountPoint(v.Path, aside); err != nil {
		return err
	}
	return bindReadOnly(v.Source, v.Path)
}

// Remove unmounts a view, and leaves an ordinary, empty directory.
func (h Host) Remove(v View) error {
	if err := unmount(v.Path); err != nil {
		return err
	}
	if err := SetImmutable(v.Path, false); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return h.removeUnit(v)
}

func (v View) isMounted() bool {
	source, sourceErr := os.Stat(v.Source)
	shown, shownErr := os.Stat(v.Path)
	return sourceErr == nil && shownErr == nil && os.SameFile(source, shown) && isReadOnly(v.Path)
}

func isReadOnly(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Flags&unix.ST_RDONLY != 0
}

// unmount detaches the views at a path. It fails for a writable mount, which is the user's.
func unmount(path string) error {
	for {
		mounted, err := mountinfo.Mounted(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil, !mounted:
			return err
		case !isReadOnly(path):
			return fmt.Errorf("another file system is mounted at %s", path)
		}

		if err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return &fs.PathError{Op: "unmount", Path: path, Err: err}
		}
	}
}

// createMountPoint leaves an empty directory to which nothing can write, so that no program starts anew on it
// while the view is missing.
func createMountPoint(path, aside string) error {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 0 {
		if err := os.Rename(path, aside); err != nil {
			return err
		}
	}

	if err := os.MkdirAll(path, 0o755); err != nil {
		return err
	}
	if err := SetImmutable(path, true); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(path), atomicfile.SyncDir(filepath.Dir(path)))
}

// immutableFlag is FS_IMMUTABLE_FL.
const immutableFlag = 0x10

// SetImmutable sets that attribute of a directory. It does nothing on a file system without it.
func SetImmutable(path string, immutable bool) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()

	flags, err := unix.IoctlGetUint32(int(dir.Fd()), unix.FS_IOC_GETFLAGS)
	isImmutable := flags&immutableFlag != 0
	if err == nil && isImmutable != immutable {
		err = unix.IoctlSetPointerInt(int(dir.Fd()), unix.FS_IOC_SETFLAGS, int(flags^immutableFlag))
	}
	if err != nil && !errors.Is(err, unix.ENOTTY) && !errors.Is(err, unix.EOPNOTSUPP) {
		return &fs.PathError{Op: "change the attributes of", Path: path, Err: err}
	}
	return nil
}

// bindReadOnly binds from a mount that is already read-only. The new mount propagates into the containers
// that mount a directory above it, but a remount would not.
func bindReadOnly(source, path string) (err error) {
	staging, err := os.MkdirTemp("/run", "skein-view-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(staging)) }()

	if err := mount(source, staging, unix.MS_BIND); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unix.Unmount(staging, unix.MNT_DETACH)) }()

	// As a peer of the source's mount, the view would pass mounts on to the data.
	if err := mount("", staging, unix.MS_PRIVATE); err != nil {
		return err
	}
	if err := mount("", staging, unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV); err != nil {
		return err
	}
	return mount(staging, path, unix.MS_BIND)
}

func mount(source, path string, flags uintptr) error {
	if err := unix.Mount(source, path, "", flags, ""); err != nil {
		return &fs.PathError{Op: "mount", Path: path, Err: err}
	}
	return nil
}
