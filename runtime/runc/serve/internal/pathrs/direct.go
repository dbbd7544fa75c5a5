//go:build runcserve

// This file is compiled into runc's package of the same path: see ../../serve.go and ../../hooks.sed.

package pathrs

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Direct has a path without links or ".." opened by one call, in which the kernel keeps it within
// the root. runc's way, which all other paths take, has some twenty.
var Direct bool

func openDirect(root *os.File, path string, flags int) (*os.File, error) {
	if !Direct || strings.Contains(path, "..") {
		return nil, errors.ErrUnsupported
	}
	fd, err := unix.Openat2(int(root.Fd()), path, &unix.OpenHow{
		Flags: uint64(flags | unix.O_CLOEXEC), Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_SYMLINKS,
	})
	name := filepath.Join(root.Name(), path)
	if err != nil {
		return nil, &os.PathError{Op: "openat2", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// OpenInRoot takes the place of runc's function, which hooks.sed renames.
func OpenInRoot(root *os.File, path string, flags int) (*os.File, error) {
	if flags&^unix.O_DIRECTORY == unix.O_PATH { // to open it does nothing to a file
		if f, err := openDirect(root, path, flags); err == nil || path != "" && errors.Is(err, unix.ENOENT) {
			return f, err
		}
	}
	return openInRoot(root, path, flags)
}

// mkdirAll opens a directory that is there, or makes one whose parent is. The rest is for another.
func mkdirAll(another func(*os.File, string, os.FileMode) (*os.File, error), root *os.File, path string, mode os.FileMode) (*os.File, error) {
	dir, err := openDirect(root, path, unix.O_DIRECTORY)
	if errors.Is(err, unix.ENOENT) && mode == mode.Perm() {
		above, name := filepath.Split(filepath.Join("/", path))
		if parent, e := openDirect(root, above, unix.O_PATH|unix.O_DIRECTORY); e == nil {
			_ = unix.Mkdirat(int(parent.Fd()), name, uint32(mode)) // then it is not there, and another says why
			_ = parent.Close()
			dir, err = openDirect(root, path, unix.O_DIRECTORY)
		}
	}
	if err != nil {
		return another(root, path, mode)
	}
	return dir, nil
}
