package replication

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// tree writes the files of a replica. Its operations can be repeated from the start after an
// interruption at any point. It never follows symlinks.
type tree struct {
	dir        string
	step       func(string) // Store.step
	root       int
	cachedFD   int // the most recently used directory, or -1
	cachedPath string

	current *os.File // the file being written
	size    int64
}

func openTree(dir string, step func(string)) (*tree, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return &tree{dir: dir, step: step, root: fd, cachedFD: -1}, nil
}

// close releases the tree's descriptors. It is idempotent and does not sync.
func (t *tree) close() {
	t.closeCached()
	if t.root >= 0 {
		_ = unix.Close(t.root)
	}
	t.root = -1
	_ = t.closeFile() // callers that need the error call closeFile first
}

func (t *tree) closeCached() {
	if t.cachedFD >= 0 {
		_ = unix.Close(t.cachedFD)
	}
	t.cachedFD = -1
	t.cachedPath = ""
}

func (t *tree) closeFile() error {
	if t.current == nil {
		return nil
	}
	f := t.current
	t.current = nil
	return f.Close()
}

// openDir opens a directory under the root, regardless of the length of its path.
func (t *tree) openDir(p string) (int, error) {
	return disk.OpenBeneath(t.root, p, unix.O_PATH|unix.O_DIRECTORY)
}

// resolve returns a path for p that the kernel resolves without following symlinks. It creates the
// parent directory if necessary, replacing any file in its place.
func (t *tree) resolve(p string) (string, error) {
	if p == "" {
		return pathAt(t.root, ""), nil
	}
	dir := path.Dir(p)
	if t.cachedFD >= 0 && t.cachedPath == dir {
		return pathAt(t.cachedFD, path.Base(p)), nil
	}
	t.closeCached()
	fd, err := t.openDir(dir)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		if err = t.makeDir(dir); err == nil {
			fd, err = t.openDir(dir)
		}
	}
	if err != nil {
		return "", pathError("open", dir, err)
	}
	t.closeCached() // makeDir may have cached another directory
	t.cachedFD = fd
	t.cachedPath = dir
	return pathAt(fd, path.Base(p)), nil
}

func (t *tree) makeDir(p string) error {
	if p == "." {
		return nil
	}
	name, err := t.resolve(p)
	if err != nil {
		return err
	}
	err = os.Mkdir(name, 0o700)
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if info, err := os.Lstat(name); err != nil || info.IsDir() {
		return err
	}
	return errors.Join(os.Remove(name), os.Mkdir(name, 0o700))
}

// remove removes a file or a directory tree.
func (t *tree) remove(p string) error {
	t.step("remove " + p)
	name, err := t.resolve(p)
	if err != nil {
		return err
	}
	err = os.RemoveAll(name)
	t.closeCached() // the cached directory may have been removed
	return withPath(p, err)
}

// file opens a file for the data and zero calls that follow.
func (t *tree) file(p string, size int64, fresh bool) error {
	if err := t.closeFile(); err != nil {
		return err
	}
	t.step("file " + p)
	name, err := t.resolve(p)
	if err != nil {
		return err
	}
	flags := os.O_WRONLY | unix.O_NOFOLLOW
	if fresh {
		// Create a new file, because the old one may have other hard links that must keep their
		// content.
		if err := t.remove(p); err != nil {
			return err
		}
		if name, err = t.resolve(p); err != nil {
			return err
		}
		flags |= os.O_CREATE | os.O_EXCL
	}
	if t.current, err = os.OpenFile(name, flags, 0o600); err != nil {
		return withPath(p, err)
	}
	t.size = size
	return withPath(p, t.current.Truncate(size))
}

func (t *tree) data(at int64, b []byte) error {
	t.step("data")
	_, err := t.current.WriteAt(b, at)
	return err
}

func (t *tree) zero(at, n int64) error {
	err := unix.Fallocate(int(t.current.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, n)
	if !errors.Is(err, unix.ENOTSUP) {
		return err
	}
	for end := at + n; at < end; at += maxBlock {
		if _, err := t.current.WriteAt(zeros[:min(maxBlock, end-at)], at); err != nil {
			return err
		}
	}
	return nil
}

// withPath replaces the path in err with the file's path within the volume.
func withPath(p string, err error) error {
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) {
		return pathError(pathErr.Op, p, pathErr.Err)
	}
	return err
}

// create creates e with the right type, replacing whatever differs. A regular file must already
// exist.
func (t *tree) create(e *entry) error {
	t.step("place " + e.path)
	name, err := t.resolve(e.path)
	if err != nil {
		return err
	}
	st, err := statAt(unix.AT_FDCWD, name, 0)
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return pathError("stat", e.path, err)
	}
	exists := err == nil
	if exists && st.mode&unix.S_IFMT == e.kind() {
		switch e.kind() {
		case unix.S_IFDIR, unix.S_IFREG, unix.S_IFIFO:
			return nil
		case unix.S_IFLNK:
			if target, err := os.Readlink(name); err == nil && target == e.target {
				return nil
			}
		case unix.S_IFCHR, unix.S_IFBLK:
			if st.rdev == e.device {
				return nil
			}
		}
	}
	if exists {
		if err := t.remove(e.path); err != nil {
			return err
		}
		if name, err = t.resolve(e.path); err != nil {
			return err
		}
	}
	switch e.kind() {
	case unix.S_IFDIR:
		err = os.Mkdir(name, 0o700)
	case unix.S_IFLNK:
		err = os.Symlink(e.target, name)
	case unix.S_IFIFO, unix.S_IFCHR, unix.S_IFBLK:
		err = unix.Mknod(name, e.kind()|0o600, int(e.device))
	default:
		err = fmt.Errorf("file content is missing: %w", errMalformed)
	}
	if err != nil {
		return pathError("create", e.path, err)
	}
	return nil
}

// link creates e as a hard link.
func (t *tree) link(e *entry) error {
	t.step("link " + e.path)
	dirFD, err := t.openDir(path.Dir(e.link))
	if err != nil {
		return pathError("open", path.Dir(e.link), err)
	}
	defer unix.Close(dirFD)
	name, err := t.resolve(e.path)
	if err != nil {
		return err
	}
	first, err := statAt(dirFD, path.Base(e.link), 0)
	if err != nil {
		return pathError("stat", e.link, err)
	}
	st, err := statAt(unix.AT_FDCWD, name, 0)
	if err == nil && st.inode == first.inode && st.device == first.device {
		return nil
	}
	if err == nil {
		if err := t.remove(e.path); err != nil {
			return err
		}
		if name, err = t.resolve(e.path); err != nil {
			return err
		}
	}
	if err := unix.Linkat(dirFD, path.Base(e.link), unix.AT_FDCWD, name, 0); err != nil {
		return pathError("link", e.path, err)
	}
	return nil
}

// setMetadata sets a file's owner, mode and attributes, in that order. The order matters, because
// changing the owner or the mode can clear setuid bits and attributes.
func (t *tree) setMetadata(e *entry) error {
	t.step("dress " + e.path)
	name, err := t.resolve(e.path)
	if err != nil {
		return err
	}
	if err := os.Lchown(name, int(e.uid), int(e.gid)); err != nil {
		return withPath(e.path, err)
	}
	if e.kind() != unix.S_IFLNK {
		if err := unix.Fchmodat(unix.AT_FDCWD, name, e.mode&0o7777, 0); err != nil {
			return pathError("chmod", e.path, err)
		}
	}
	if e.dropped, err = writeAttributes(name, e.xattrs); err != nil {
		return pathError("set the attributes of", e.path, err)
	}
	return t.setTime(e)
}

// setTime sets a file's mtime. For a directory, call it after the last change to its contents.
func (t *tree) setTime(e *entry) error {
	name, err := t.resolve(e.path)
	if err != nil {
		return err
	}
	ts := unix.Timespec{Sec: e.mtime.sec, Nsec: int64(e.mtime.nsec)}
	if err := unix.UtimesNanoAt(unix.AT_FDCWD, name, []unix.Timespec{ts, ts}, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return pathError("set the time of", e.path, err)
	}
	return nil
}

// comparePaths compares paths in walk order.
func comparePaths(a, b string) int {
	for i := 0; i < len(a) && i < len(b); i++ {
		if a[i] == b[i] {
			continue
		}
		switch {
		case a[i] == '/':
			return -1
		case b[i] == '/':
			return 1
		}
		return int(a[i]) - int(b[i])
	}
	return len(a) - len(b)
}

func sortEntries(list []*entry) {
	slices.SortFunc(list, func(a, b *entry) int { return comparePaths(a.path, b.path) })
}
