package overlayfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// overlayOptions make chown and rename copy no data, preserve hard links, give all files one device
// number, and skip fsync.
const overlayOptions = "metacopy=on,redirect_dir=on,index=on,xino=auto,volatile"

// mountOverlay mounts an overlay of lower at merged, and stores its writes in dir.
func mountOverlay(lower, dir, merged string) error {
	upper := filepath.Join(dir, "upper")
	work := filepath.Join(dir, "work")
	for _, name := range []string{upper, work, merged} {
		if err := os.MkdirAll(name, 0o700); err != nil {
			return err
		}
	}

	// The options name descriptors, because they cannot hold every path.
	options := overlayOptions
	for option, name := range map[string]string{"lowerdir": lower, "upperdir": upper, "workdir": work} {
		file, err := openPath(name)
		if err != nil {
			return err
		}
		defer file.Close()
		options += "," + option + "=" + procPath(file)
	}

	if err := copyAttributes(lower, upper); err != nil {
		return fmt.Errorf("copy the attributes of %s: %w", lower, err)
	}
	if err := unix.Mount("skein", merged, "overlay", 0, options); err != nil {
		return fmt.Errorf("the kernel refuses an overlay of %s: %w", lower, err)
	}
	return nil
}

// copyAttributes does for the root of an overlay what the kernel does for all other directories.
func copyAttributes(from, to string) error {
	var st unix.Stat_t
	if err := unix.Stat(from, &st); err != nil {
		return err
	}
	if err := os.Chown(to, int(st.Uid), int(st.Gid)); err != nil {
		return err
	}

	attrs, err := xattr.List(from)
	if err != nil {
		return err
	}
	for _, attr := range xattr.EssentialFirst(attrs) {
		if strings.HasPrefix(attr.Name, "trusted.overlay.") {
			continue
		}
		if err := xattr.Set(to, attr); err != nil && strings.HasPrefix(attr.Name, "system.posix_acl_") {
			return err
		}
	}

	if err := unix.Chmod(to, st.Mode&0o7777); err != nil {
		return err
	}
	return unix.UtimesNano(to, []unix.Timespec{st.Atim, st.Mtim})
}

func openPath(name string) (*os.File, error) { return os.OpenFile(name, unix.O_PATH, 0) }

// openBeneath is like openPath for a name that must not leave dir. A rehearsal may have replaced any
// part of it with a symbolic link to the real storage.
func openBeneath(dir, name string) (*os.File, error) {
	return openResolving(dir, name, unix.RESOLVE_NO_MAGICLINKS)
}

// openResolving is like openBeneath with the given restrictions of openat2.
func openResolving(dir, name string, restrictions uint64) (*os.File, error) {
	root, err := openPath(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()

	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | restrictions}
	fd, err := disk.Openat2(int(root.Fd()), name, how)
	if errors.Is(err, unix.EXDEV) {
		return nil, errors.New("a symbolic link in it leaves the overlay")
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

func procPath(file *os.File) string { return "/proc/self/fd/" + strconv.Itoa(int(file.Fd())) }

// bind mounts source on target, without its submounts. If flags is not zero, it replaces those of source.
// The result is private, so that neither the host's mounts reach it nor its own the host.
func bind(source, target *os.File, flags uintptr) error {
	fd, err := unix.OpenTree(int(source.Fd()), "", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_EMPTY_PATH)
	if err != nil {
		return os.NewSyscallError("open_tree", err)
	}
	tree := os.NewFile(uintptr(fd), source.Name())
	defer tree.Close()

	if err := unix.MoveMount(fd, "", int(target.Fd()), "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH); err != nil {
		return os.NewSyscallError("move_mount", err)
	}
	err = unix.Mount("", procPath(tree), "", unix.MS_PRIVATE|unix.MS_REC, "")
	if err == nil && flags != 0 {
		err = unix.Mount("", procPath(tree), "", unix.MS_REMOUNT|unix.MS_BIND|flags, "")
	}
	return os.NewSyscallError("mount", err)
}

func isMountPoint(path string) bool {
	st, err := statCached(path)
	return err == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// statCached returns the type and the mount of a file, without waiting for a server.
func statCached(path string) (st unix.Statx_t, err error) {
	const flags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC
	if err := unix.Statx(unix.AT_FDCWD, path, flags, unix.STATX_TYPE|unix.STATX_MNT_ID, &st); err != nil {
		return st, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return st, nil
}

// unmount detaches all mounts at and below path, and removes the mount point.
func unmount(path string) error {
	for {
		_ = unix.Mount("", path, "", unix.MS_PRIVATE|unix.MS_REC, "") // in case bind was interrupted
		err := unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		switch {
		case errors.Is(err, unix.ENOENT):
			return nil
		case errors.Is(err, unix.EINVAL):
			return os.Remove(path)
		case err != nil:
			return &fs.PathError{Op: "unmount", Path: path, Err: err}
		}
	}
}
