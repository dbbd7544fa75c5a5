package extract

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/skein-dev/skein/internal/backup/tarcopy"
)

// An unpacker creates files in an empty directory. A container chose their names and links, so the
// unpacker creates each name exclusively, and only in a directory that it has created. It therefore
// never writes through a link, even where the file system ignores case.
type unpacker struct {
	root    *os.Root
	req     Request
	top     string // the local name of req.Path
	windows bool

	dirs    tarcopy.Dirs
	created map[string]byte // the type of each regular file and directory, by its path in the volume
	// pending has the hard links to files that were not created, by the paths of those files.
	pending map[string][]string
	result  Result
}

func newUnpacker(root *os.Root, req Request, top string) *unpacker {
	return &unpacker{
		root: root, req: req, top: top, windows: runtime.GOOS == "windows",
		created: map[string]byte{}, pending: map[string][]string{},
	}
}

// inCopy returns a path of the volume relative to req.Path.
func (u *unpacker) inCopy(path string) string {
	return strings.TrimPrefix(strings.TrimPrefix(path, u.req.Path), "/")
}

// local returns the local name for a path of the volume.
func (u *unpacker) local(path string) string {
	return filepath.Join(u.top, filepath.FromSlash(u.inCopy(path)))
}

// add creates an entry at or below req.Path.
func (u *unpacker) add(e entry) error {
	dir, name := split(e.path)
	switch {
	case e.path == u.req.Path:
		name = u.top
	case u.created[dir] != tar.TypeDir:
		u.result.Failed++ // the notice about its parent covers it
		return nil
	}
	if u.windows && name != "." && !validOnWindows(name) {
		u.fail(e.path, "Windows does not allow this name")
		return nil
	}

	switch e.Typeflag {
	case tar.TypeDir:
		return u.mkdir(e)
	case tar.TypeReg:
		return u.writeFile(e.path, e)
	case tar.TypeLink:
		return u.addHardLink(e)
	case tar.TypeSymlink:
		return u.symlink(e)
	}
	u.req.Notice(fmt.Sprintf("skipped %q: it is a device or a pipe", e.path))
	return nil
}

// validOnWindows reports whether Windows stores a file under this name, and not under another one,
// in a stream or in a device.
func validOnWindows(name string) bool {
	invalid := func(r rune) bool { return r < ' ' || strings.ContainsRune(`<>:"\|?*`, r) }
	return !strings.ContainsFunc(name, invalid) && strings.TrimRight(name, ". ") == name && filepath.IsLocal(name)
}

func (u *unpacker) fail(path, reason string) {
	u.result.Failed++
	u.req.Notice(fmt.Sprintf("skipped %q: %s", path, reason))
}

// rejected reports whether the file system has rejected the name of a file, and records the failure.
func (u *unpacker) rejected(path string, err error) bool {
	switch {
	case errors.Is(err, fs.ErrExist):
		u.fail(path, "this file system cannot distinguish its name from that of another file")
	case errors.Is(err, syscall.EILSEQ), errors.Is(err, syscall.EINVAL), errors.Is(err, syscall.ENAMETOOLONG):
		u.fail(path, "this file system does not allow this name")
	default:
		return false
	}
	return true
}

func (u *unpacker) mkdir(e entry) error {
	name := u.local(e.path)
	err := fs.ErrExist
	if _, statErr := u.root.Lstat(name); statErr != nil || name == "." { // Create accepts any existing file
		err = u.dirs.Create(u.root, name, e.Header)
	}
	if u.rejected(e.path, err) {
		return nil
	}

	u.created[e.path] = tar.TypeDir
	return err
}

// create returns nil if the name is rejected.
func (u *unpacker) create(path string) (*os.File, error) {
	f, err := u.root.OpenFile(u.local(path), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if u.rejected(path, err) {
		return nil, nil
	}
	return f, err
}

// writeFile creates path with the content of e.
func (u *unpacker) writeFile(path string, e entry) error {
	f, err := u.create(path)
	if f == nil {
		return err
	}
	if err := e.data.WriteFile(f); err != nil {
		return err
	}

	u.created[path] = tar.TypeReg
	u.result.Files++
	u.result.Bytes += e.Size
	return tarcopy.SetModTime(u.root, u.local(path), e.ModTime)
}

func (u *unpacker) addHardLink(e entry) error {
	target, err := volumePath(e.Linkname)
	if err != nil {
		return err
	}
	if u.created[target] != tar.TypeReg {
		u.pending[target] = append(u.pending[target], e.path)
		return nil
	}
	return u.link(target, e.path)
}

// addLinked creates the pending hard links to e. The first one gets the content.
func (u *unpacker) addLinked(e entry) error {
	links := u.pending[e.path]
	if e.Typeflag == tar.TypeDir || e.Typeflag == tar.TypeLink {
		return nil // they stay pending, which the caller reports
	}
	delete(u.pending, e.path)

	first := ""
	for _, path := range links {
		var err error
		switch {
		case e.Typeflag != tar.TypeReg:
			err = u.add(entry{Header: e.Header, path: path})
		case first != "":
			err = u.link(first, path)
		default:
			err = u.writeFile(path, e)
			if u.created[path] == tar.TypeReg {
				first = path
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// link creates a hard link to a file that was created. If the file system has no hard links, it
// copies the file.
func (u *unpacker) link(target, path string) error {
	if u.root.Link(u.local(target), u.local(path)) == nil {
		u.result.Files++
		return nil
	}

	from, err := u.root.Open(u.local(target))
	if err != nil {
		return err
	}
	defer from.Close()
	info, err := from.Stat()
	if err != nil {
		return err
	}

	f, err := u.create(path)
	if f == nil {
		return err
	}
	if err := tarcopy.WriteFile(f, &tar.Header{Mode: int64(info.Mode().Perm())}, from); err != nil {
		return err
	}
	u.result.Files++
	return tarcopy.SetModTime(u.root, u.local(path), info.ModTime())
}

// symlink creates a link with its original target, so that it works again in the volume.
func (u *unpacker) symlink(e entry) error {
	err := u.root.Symlink(filepath.FromSlash(e.Linkname), u.local(e.path))
	switch {
	case u.rejected(e.path, err):
		return nil
	case err != nil: // Windows requires a privilege, and some file systems have no links
		u.fail(e.path, fmt.Sprintf("cannot create a symbolic link to %q: %v", e.Linkname, errors.Unwrap(err)))
		return nil
	}

	u.result.Files++
	if e.path == u.req.Path || mayEscape(u.inCopy(e.path), e.Linkname) {
		u.result.Outside = append(u.result.Outside, e.path)
	}
	return nil
}

// mayEscape reports whether the target of a link may be outside the tree that name is relative to.
// ".." after a name counts, because that name may be another link.
func mayEscape(name, target string) bool {
	elements := strings.Split(target, "/")
	ups := 0
	for ups < len(elements) && elements[ups] == ".." {
		ups++
	}
	return path.IsAbs(target) || ups > strings.Count(name, "/") || slices.Contains(elements[ups:], "..")
}
