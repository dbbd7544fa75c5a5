package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// maxDepth bounds the nesting of directories, because Walk holds one descriptor per level.
const maxDepth = 10_000

// ErrTooDeep is returned by Walk for a tree that is nested too deeply.
var ErrTooDeep = fmt.Errorf("more than %d nested directories", maxDepth)

// An Entry is a file that Walk visits. It is valid until the visit function returns.
type Entry struct {
	Dir  int    // descriptor of the directory that contains the file
	Name string // relative to Dir; "." for the root
	Stat unix.Stat_t

	parent *Entry
}

// Type returns the S_IFMT bits of the file's mode.
func (e *Entry) Type() uint32 { return e.Stat.Mode & unix.S_IFMT }

// IsRoot reports whether e is the directory that Walk was called with.
func (e *Entry) IsRoot() bool { return e.parent == nil }

// Path returns the file's path relative to the root of the walk, or "." for the root itself. The
// path can be longer than PATH_MAX.
func (e *Entry) Path() string {
	if e.IsRoot() {
		return "."
	}
	names := make([]string, 0, 16) // stays on the stack
	for ; !e.IsRoot(); e = e.parent {
		names = append(names, e.Name)
	}
	slices.Reverse(names)
	return strings.Join(names, "/")
}

// Open opens the file for reading. It does not follow a symlink or block on a FIFO.
func (e *Entry) Open() (*os.File, error) { return e.open(0) }

func (e *Entry) open(flags int) (*os.File, error) {
	fd, err := unix.Openat(e.Dir, e.Name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("open", err)
	}
	return os.NewFile(uintptr(fd), QuotePath(e.Name)), nil
}

// Walk visits dir and every file below it. Each directory is visited before its contents, and the
// contents are visited in sorted order. visit may return fs.SkipAll to stop. Other errors are
// returned with the path of the file.
//
// Use Walk instead of fs.WalkDir or filepath.WalkDir for trees that containers write to. Walk
// accepts names that are not UTF-8 and paths longer than PATH_MAX, follows no symlink below dir,
// and skips files that are removed or replaced during the walk.
func Walk(dir string, visit func(*Entry) error) error {
	w := walker{visit: visit, statRegular: true}
	return w.run(dir)
}

// WalkWithoutStat is like Walk, but does not look up a file that its directory lists as regular. The
// Stat of such a file may have only its type and its inode number.
func WalkWithoutStat(dir string, visit func(*Entry) error) error {
	w := walker{visit: visit}
	return w.run(dir)
}

type walker struct {
	visit       func(*Entry) error
	statRegular bool
	buf         []byte // for readDirents
}

func (w *walker) run(dir string) error {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(fd)

	w.buf = make([]byte, direntBufferSize)
	if err := w.walk(&Entry{Dir: fd, Name: "."}, 0); !errors.Is(err, fs.SkipAll) {
		return err
	}
	return nil
}

// walk looks up e unless its Stat has a type, and visits it and its contents.
func (w *walker) walk(e *Entry, depth int) error {
	fail := func(err error) error {
		if err == nil || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) {
			return nil
		}
		return fmt.Errorf("%s: %w", QuotePath(e.Path()), err)
	}
	if e.Type() == 0 {
		if err := unix.Fstatat(e.Dir, e.Name, &e.Stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return fail(err)
		}
	}
	if err := w.visit(e); err != nil || e.Type() != unix.S_IFDIR {
		return fail(err)
	}
	if depth == maxDepth {
		return fail(ErrTooDeep)
	}
	dir, err := e.open(unix.O_DIRECTORY)
	if err != nil {
		return fail(err)
	}
	defer dir.Close()
	fd := int(dir.Fd())
	dirents, err := readDirents(fd, w.buf)
	if err != nil {
		return fail(err)
	}

	child := &Entry{}
	for _, d := range dirents {
		*child = Entry{Dir: fd, Name: d.name, parent: e}
		if d.regular && !w.statRegular {
			child.Stat.Mode = unix.S_IFREG
			child.Stat.Ino = d.inode
		}
		if err := w.walk(child, depth+1); err != nil {
			return err
		}
	}
	return nil
}
