package rewrite

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// A dirCache keeps the directory open that was used last.
type dirCache struct {
	root *os.File
	path string
	dir  *os.File // may be nil
}

func (d *dirCache) close() {
	if d.dir != nil {
		d.dir.Close()
		d.dir = nil
	}
}

// parent returns the directory of a path, and the path's name in it. The root is "." in itself. The
// descriptor is valid until the next call.
func (d *dirCache) parent(name string) (dir int, base string, _ error) {
	parent := path.Dir(name)
	if d.dir == nil || d.path != parent {
		d.close()
		fd, err := disk.OpenBeneath(int(d.root.Fd()), parent, unix.O_PATH|unix.O_DIRECTORY)
		if err != nil {
			return 0, "", pathError("open", parent, err)
		}
		d.dir = os.NewFile(uintptr(fd), parent)
		d.path = parent
	}
	return int(d.dir.Fd()), path.Base(name), nil
}

func (d *dirCache) statx(name string) (*unix.Statx_t, error) {
	dir, base, err := d.parent(name)
	if err != nil {
		return nil, err
	}

	var st unix.Statx_t
	return &st, pathError("stat", name, unix.Statx(dir, base, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BASIC_STATS, &st))
}

// pathError returns nil if err is nil. The errors that only a concurrent change explains become ErrChanged.
func pathError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	if inner, ok := errors.AsType[*fs.PathError](err); ok {
		err = inner.Err
	}

	for _, symptom := range []error{unix.ENOENT, unix.EEXIST, unix.ENOTEMPTY, unix.ENOTDIR, unix.EISDIR, unix.ELOOP, unix.ENXIO} {
		if errors.Is(err, symptom) {
			err = ErrChanged
		}
	}
	return &fs.PathError{Op: op, Path: disk.QuotePath(cmp.Or(name, ".")), Err: err}
}
