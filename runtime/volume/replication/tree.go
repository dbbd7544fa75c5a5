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

// A tree writes the files of a copy. All it does can be done once more, from the beginning,
// after it was broken off anywhere. No link is followed.
type tree struct {
	dir  string
	step func(string) // as that of the Store
	root int
	in   int // the folder that was used last, open; -1: none
	at   string

	open *os.File // the file that data goes to
	size int64
}

func openTree(dir string, step func(string)) (*tree, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return &tree{dir: dir, step: step, root: fd, in: -1}, nil
}

// close ends all use of the tree, once or more. What was written may not be on disk yet.
func (t *tree) close() {
	t.leave()
	if t.root >= 0 {
		_ = unix.Close(t.root)
	}
	t.root = -1
	_ = t.done() // who needs to know has asked before
}

func (t *tree) leave() {
	if t.in >= 0 {
		_ = unix.Close(t.in)
	}
	t.in, t.at = -1, ""
}

func (t *tree) done() error {
	if t.open == nil {
		return nil
	}
	f := t.open
	t.open = nil
	return f.Close()
}

// folder opens a folder below the top, however long its path is.
func (t *tree) folder(p string) (int, error) {
	return disk.OpenBeneath(t.root, p, unix.O_PATH|unix.O_DIRECTORY)
}

// name returns a name for a path by which the kernel finds it through no link. The folder is
// made if it is not there; what is in its place gives way.
func (t *tree) name(p string) (string, error) {
	if p == "" {
		return inFolder(t.root, ""), nil
	}
	dir := path.Dir(p)
	if t.in >= 0 && t.at == dir {
		return inFolder(t.in, path.Base(p)), nil
	}
	t.leave()
	fd, err := t.folder(dir)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		if err = t.makeFolder(dir); err == nil {
			fd, err = t.folder(dir)
		}
	}
	if err != nil {
		return "", pathError("open", dir, err)
	}
	t.leave() // where folders were made
	t.in, t.at = fd, dir
	return inFolder(fd, path.Base(p)), nil
}

func (t *tree) makeFolder(p string) error {
	if p == "." {
		return nil
	}
	name, err := t.name(p)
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

// remove removes a file, or a folder with all in it.
func (t *tree) remove(p string) error {
	t.step("remove " + p)
	name, err := t.name(p)
	if err != nil {
		return err
	}
	err = os.RemoveAll(name)
	t.leave() // it may have been in there
	return named(p, err)
}

// file begins a file, whose data comes next.
func (t *tree) file(p string, size int64, fresh bool) error {
	if err := t.done(); err != nil {
		return err
	}
	t.step("file " + p)
	name, err := t.name(p)
	if err != nil {
		return err
	}
	flags := os.O_WRONLY | unix.O_NOFOLLOW
	if fresh {
		// Not in place: the old one may have other names, which keep what they have.
		if err := t.remove(p); err != nil {
			return err
		}
		if name, err = t.name(p); err != nil {
			return err
		}
		flags |= os.O_CREATE | os.O_EXCL
	}
	if t.open, err = os.OpenFile(name, flags, 0o600); err != nil {
		return named(p, err)
	}
	t.size = size
	return named(p, t.open.Truncate(size))
}

func (t *tree) data(at int64, b []byte) error {
	t.step("data")
	_, err := t.open.WriteAt(b, at)
	return err
}

func (t *tree) zero(at, n int64) error {
	err := unix.Fallocate(int(t.open.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, n)
	if !errors.Is(err, unix.ENOTSUP) {
		return err
	}
	for end := at + n; at < end; at += maxBlock {
		if _, err := t.open.WriteAt(zeros[:min(maxBlock, end-at)], at); err != nil {
			return err
		}
	}
	return nil
}

// named has an error name a file by its path in the volume.
func named(p string, err error) error {
	var at *fs.PathError
	if errors.As(err, &at) {
		return pathError(at.Op, p, at.Err)
	}
	return err
}

// place makes a file that has no data what it should be. A regular one has to be there.
func (t *tree) place(e *entry) error {
	t.step("place " + e.path)
	name, err := t.name(e.path)
	if err != nil {
		return err
	}
	st, err := statAt(unix.AT_FDCWD, name, 0)
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return pathError("stat", e.path, err)
	}
	there := err == nil
	if there && st.mode&unix.S_IFMT == e.kind() {
		switch e.kind() {
		case unix.S_IFDIR, unix.S_IFREG, unix.S_IFIFO:
			return nil
		case unix.S_IFLNK:
			if target, err := os.Readlink(name); err == nil && target == e.target {
				return nil
			}
		case unix.S_IFCHR, unix.S_IFBLK:
			if st.special == e.device {
				return nil
			}
		}
	}
	if there {
		if err := t.remove(e.path); err != nil {
			return err
		}
		if name, err = t.name(e.path); err != nil {
			return err
		}
	}
	switch e.kind() {
	case unix.S_IFDIR:
		err = os.Mkdir(name, 0o700)
	case unix.S_IFLNK:
		err = os.Symlink(e.target, name)
	case unix.S_IFIFO, unix.S_IFCHR, unix.S_IFBLK:
		err = unix.Mknod(name, e.kind()|0o600, int(e.device)) //nolint:gosec // as the kernel gave it
	default:
		err = fmt.Errorf("its content is missing: %w", errMalformed)
	}
	if err != nil {
		return pathError("make", e.path, err)
	}
	return nil
}

// join gives a file another name.
func (t *tree) join(e *entry) error {
	t.step("link " + e.path)
	to, err := t.folder(path.Dir(e.link))
	if err != nil {
		return pathError("open", path.Dir(e.link), err)
	}
	defer unix.Close(to)
	name, err := t.name(e.path)
	if err != nil {
		return err
	}
	first, err := statAt(to, path.Base(e.link), 0)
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
		if name, err = t.name(e.path); err != nil {
			return err
		}
	}
	if err := unix.Linkat(to, path.Base(e.link), unix.AT_FDCWD, name, 0); err != nil {
		return pathError("link", e.path, err)
	}
	return nil
}

// dress gives a file its owner, mode and attributes, in this order: each takes away some of
// those that come after it.
func (t *tree) dress(e *entry) error {
	t.step("dress " + e.path)
	name, err := t.name(e.path)
	if err != nil {
		return err
	}
	if err := os.Lchown(name, int(e.uid), int(e.gid)); err != nil {
		return named(e.path, err)
	}
	if e.kind() != unix.S_IFLNK {
		if err := unix.Fchmodat(unix.AT_FDCWD, name, e.mode&0o7777, 0); err != nil {
			return pathError("chmod", e.path, err)
		}
	}
	if e.dropped, err = writeAttributes(name, e.xattrs); err != nil {
		return pathError("set the attributes of", e.path, err)
	}
	return t.age(e)
}

// age gives a file its time. A folder gets it once nothing changes in it any more.
func (t *tree) age(e *entry) error {
	name, err := t.name(e.path)
	if err != nil {
		return err
	}
	when := unix.Timespec{Sec: e.mtime.sec, Nsec: int64(e.mtime.nsec)}
	if err := unix.UtimesNanoAt(unix.AT_FDCWD, name, []unix.Timespec{when, when}, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return pathError("set the time of", e.path, err)
	}
	return nil
}

// inOrder sorts paths as a walk meets them.
func inOrder(a, b string) int {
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
	slices.SortFunc(list, func(a, b *entry) int { return inOrder(a.path, b.path) })
}
