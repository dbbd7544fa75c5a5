package transfer

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/tarcopy"
)

// unpack extracts a tar archive to dst. If archive is true, all entries are extracted into the
// directory dst. Otherwise the archive holds a single file or directory. That entry is placed
// inside dst if dst is a directory, and is named dst otherwise.
func (c *copier) unpack(r io.Reader, dst string, archive bool) error {
	dst = path.Clean("/" + dst)
	dir := dst
	first := ""
	info, err := os.Stat(dst) // symlinks are safe to follow: they resolve inside the container
	switch {
	case err == nil && info.IsDir():
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case archive && err != nil:
		if err := os.MkdirAll(dst, 0o755); err != nil {
			return err
		}
	case archive:
		return fmt.Errorf("%s is not a directory", dst)
	default:
		dir = path.Dir(dst)
		first = path.Base(dst)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // nothing to flush
	in := tar.NewReader(r)
	u := &unpacker{copier: c, root: root, first: first, archive: archive, in: in}
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return u.dirs.Finish(root, u.chmodDir)
		}
		if err != nil {
			return fmt.Errorf("read tar archive: %w", err)
		}
		if err := u.entry(h); err != nil {
			return err
		}
	}
}

// An unpacker extracts entries into one directory. It follows only symlinks that stay inside that
// directory.
type unpacker struct {
	*copier
	root    *os.Root
	first   string // replaces the first element of each name
	archive bool
	in      *tar.Reader
	dirs    tarcopy.Dirs
}

// entry extracts one entry.
func (u *unpacker) entry(h *tar.Header) error {
	if err := u.count(h.Size); err != nil {
		return err
	}
	name, err := u.destination(h.Name)
	if err != nil {
		return err
	}
	if dir := path.Dir(name); dir != "." {
		if err := u.root.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	switch h.Typeflag {
	case tar.TypeReg:
		return u.file(h, name)
	case tar.TypeDir:
		return u.dirs.Create(u.root, name, h)
	case tar.TypeSymlink:
		return u.link(name, func() error { return u.root.Symlink(h.Linkname, name) })
	case tar.TypeLink:
		target, err := u.destination(h.Linkname)
		if err != nil {
			return err
		}
		return u.link(name, func() error { return u.root.Link(target, name) })
	}
	u.notice("%s: devices and pipes cannot be copied", h.Name)
	return nil
}

// destination validates an entry's name and returns its path relative to the root.
func (u *unpacker) destination(name string) (string, error) {
	if len(name) > tarcopy.MaxName {
		return "", fmt.Errorf("%.100s…: name is too long", name)
	}
	if strings.ContainsRune(name, 0) {
		return "", fmt.Errorf("%q: invalid name", name)
	}
	clean := path.Clean(strings.TrimLeft(name, "/"))
	if clean == ".." || strings.HasPrefix(clean, "../") {
		return "", fmt.Errorf("%q is outside the destination directory", name)
	}
	if strings.Count(clean, "/") > tarcopy.MaxDepth {
		return "", fmt.Errorf("%.100s…: path is too deep", name)
	}
	return tarcopy.Rename(clean, u.first), nil
}

// file writes a temporary file and renames it into place, so that hard links and open descriptors
// that refer to the old file are unaffected. A mount point cannot be replaced, and is overwritten.
func (u *unpacker) file(h *tar.Header, name string) error {
	tmp := path.Join(path.Dir(name), fmt.Sprintf(".skein-cp-%d-%d", os.Getpid(), u.entries))
	f, err := u.root.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return u.writeError(name, err)
	}
	err = tarcopy.WriteFile(f, h, u.in)
	if err == nil {
		err = tarcopy.SetModTime(u.root, tmp, h.ModTime)
	}
	if err == nil {
		err = u.root.Rename(tmp, name)
	}
	if errors.Is(err, unix.EBUSY) {
		if err = u.overwrite(name, tmp); err == nil {
			return u.root.Remove(tmp)
		}
	}
	if err != nil {
		return errors.Join(u.writeError(name, err), u.root.Remove(tmp))
	}
	return nil
}

// overwrite copies the content of source into an existing regular file, which keeps its owner and mode.
func (u *unpacker) overwrite(name, source string) error {
	info, err := u.root.Lstat(name)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return unix.EBUSY
	}

	in, err := u.root.Open(source)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := u.root.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	// Truncating afterwards keeps the file's blocks, which a full disk might not return.
	n, err := io.Copy(out, in)
	if err == nil {
		err = out.Truncate(n)
	}
	return errors.Join(err, out.Close())
}

// writeError names the destination in an error about its temporary file.
func (u *unpacker) writeError(name string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	} else if linkErr, ok := errors.AsType[*os.LinkError](err); ok {
		err = linkErr.Err
	}
	return &fs.PathError{Op: "write", Path: path.Join(u.root.Name(), name), Err: err}
}

// link calls create to create a link. An existing file of that name is replaced, unless it is a
// non-empty directory.
func (u *unpacker) link(name string, create func() error) error {
	err := create()
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := u.root.Remove(name); err != nil {
		return err
	}
	return create()
}

// chmodDir sets a directory's mode through a descriptor, because chmod by name without following
// symlinks requires Linux 6.6.
func (u *unpacker) chmodDir(name string, mode fs.FileMode) error {
	f, err := u.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	return errors.Join(f.Chmod(mode), f.Close())
}
