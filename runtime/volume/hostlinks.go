package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// Host path types for Pods that may mount only certain paths. They are like HostAny, but the mount fails if
// any element of the path is a symbolic link. Use ResolveHost first.
const (
	HostExact HostType = "exact"
	// HostExactReadOnly also makes the mount and those below it read-only.
	HostExactReadOnly HostType = "exact, read-only"
)

func (t HostType) isExact() bool { return t == HostExact || t == HostExactReadOnly }

// maxLinks is the kernel's limit on the symbolic links in one path.
const maxLinks = 40

// ResolveHost follows the symbolic links in an absolute path, whose last elements may be missing. A link
// within one of the untrusted directories must not lead out of it, because a container may have created it.
func ResolveHost(path string, untrusted []string) (string, error) {
	r := resolver{untrusted: untrusted}
	return r.resolve("/", path)
}

type resolver struct {
	untrusted []string
	roots     []string // the real paths of the untrusted directories that have been resolved
	links     int
}

// resolve returns the real path of name, which is absolute or relative to the real path dir.
func (r *resolver) resolve(dir, name string) (string, error) {
	if filepath.IsAbs(name) {
		dir = "/"
	}

	for element := range strings.SplitSeq(name, "/") {
		next := filepath.Join(dir, element)
		target, err := os.Readlink(next)
		switch {
		case errors.Is(err, unix.EINVAL), errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR):
			dir = next
			continue
		case err != nil:
			return "", err
		}

		dir, err = r.follow(next, target)
		if err != nil {
			return "", err
		}
	}
	return dir, nil
}

func (r *resolver) follow(link, target string) (string, error) {
	r.links++
	if r.links > maxLinks {
		return "", &fs.PathError{Op: "resolve", Path: link, Err: unix.ELOOP}
	}
	r.resolveRoots()

	dir := filepath.Dir(link)
	resolved, err := r.resolve(dir, target)
	if err != nil {
		return "", err
	}
	for _, root := range r.roots {
		if within(dir, root) && !within(resolved, root) {
			return "", fmt.Errorf("the symbolic link %s leads out of %s, which containers can write to", link, root)
		}
	}
	return resolved, nil
}

// resolveRoots fills r.roots. It runs only at the first link, because the directories of other projects may
// be on a file system that hangs.
func (r *resolver) resolveRoots() {
	outerFirst := slices.SortedFunc(slices.Values(r.untrusted), func(a, b string) int { return cmp.Compare(len(a), len(b)) })
	r.untrusted = nil

	for _, dir := range outerFirst {
		inner := resolver{roots: r.roots}
		if root, err := inner.resolve("/", dir); err == nil { // otherwise no container can mount it
			r.roots = append(r.roots, root)
		}
	}
}

func within(path, dir string) bool { return dir == "/" || strings.HasPrefix(path+"/", dir+"/") }

// openExact opens an absolute path without following any symbolic link. It creates missing directories.
func openExact(path string) (int, error) {
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := disk.Openat2(unix.AT_FDCWD, path, how)
	if !errors.Is(err, unix.ENOENT) {
		return fd, err
	}

	parent, err := openExact(filepath.Dir(path))
	if err != nil {
		return -1, err
	}
	defer unix.Close(parent)

	if err := unix.Mkdirat(parent, filepath.Base(path), 0o755); err != nil && !errors.Is(err, unix.EEXIST) {
		return -1, err
	}
	return disk.Openat2(parent, filepath.Base(path), how)
}

// makeReadOnly makes the mount at target and those below it read-only.
func makeReadOnly(target string) error {
	err := unix.MountSetattr(unix.AT_FDCWD, target, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if !errors.Is(err, unix.ENOSYS) {
		return os.NewSyscallError("mount_setattr", err)
	}

	// Linux has that call since 5.12.
	target, err = filepath.EvalSymlinks(target)
	if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(target))
	if err != nil {
		return err
	}
	for _, m := range mounts {
		var st unix.Statfs_t
		if err := unix.Statfs(m.Mountpoint, &st); err != nil {
			return &fs.PathError{Op: "statfs", Path: m.Mountpoint, Err: err}
		}
		kept := uintptr(st.Flags) & (unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC)
		if err := unix.Mount("", m.Mountpoint, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|kept, ""); err != nil {
			return &fs.PathError{Op: "remount", Path: m.Mountpoint, Err: err}
		}
	}
	return nil
}
