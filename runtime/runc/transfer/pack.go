package transfer

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/tarcopy"
	"github.com/skein-dev/skein/internal/backup/tartree"
)

type inode struct{ dev, number uint64 }

// pack writes a tar archive of src. If src is a symlink, the link itself is archived. Entry names
// start with the last element of src.
func (c *copier) pack(w io.Writer, src string) error {
	src = path.Clean("/" + src)
	parent, err := unix.Open(path.Dir(src), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s does not exist in the container", src)
	}
	if err != nil {
		return &fs.PathError{Op: "open", Path: src, Err: err}
	}
	defer unix.Close(parent)

	err = c.packEntry(w, parent, src)
	if errors.Is(err, fs.ErrNotExist) && c.entries == 0 {
		return fmt.Errorf("%s does not exist in the container", src)
	}
	return err
}

// packEntry is like pack for a clean, absolute path whose parent directory is open.
func (c *copier) packEntry(w io.Writer, parent int, src string) error {
	name, base := path.Base(src), path.Base(src)
	if src == "/" {
		name = "."
		base = "root"
	}

	out := tar.NewWriter(w)
	c.linked = map[inode]string{}
	if err := c.add(out, parent, name, base, 0); err != nil {
		return err
	}
	return out.Close()
}

// add archives one entry of an open directory, recursively. Each element is opened relative to its
// parent, so a concurrently swapped entry is seen in its old or new state, and never through a
// symlink.
func (c *copier) add(out *tar.Writer, dir int, name, entryName string, depth int) error {
	if depth > tarcopy.MaxDepth || len(entryName) > tarcopy.MaxName {
		return fmt.Errorf("%.100s…: path is too deep or too long", entryName)
	}
	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &fs.PathError{Op: "stat", Path: entryName, Err: err}
	}
	if kind := st.Mode & unix.S_IFMT; kind != unix.S_IFREG && kind != unix.S_IFDIR && kind != unix.S_IFLNK {
		c.notice("%s: devices, pipes and sockets cannot be copied", entryName)
		return nil
	}

	h, err := tartree.HeaderAt(dir, name, &st)
	if err != nil {
		return &fs.PathError{Op: "readlink", Path: entryName, Err: err}
	}
	h.Name = entryName

	switch h.Typeflag {
	case tar.TypeReg:
		return c.addFile(out, h, dir, name, &st)
	case tar.TypeDir:
		return c.addDir(out, h, dir, name, depth)
	}
	if err := c.count(0); err != nil {
		return err
	}
	return out.WriteHeader(h)
}

// addDir archives a directory and its contents.
func (c *copier) addDir(out *tar.Writer, h *tar.Header, dir int, name string, depth int) error {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return c.skip(h.Name, err, depth == 0)
	}
	f := os.NewFile(uintptr(fd), h.Name)
	defer f.Close()
	entryName := h.Name
	h.Name = entryName + "/"
	if err := c.count(0); err != nil {
		return err
	}
	if err := out.WriteHeader(h); err != nil {
		return err
	}
	var names []string
	for {
		batch, err := f.Readdirnames(4096)
		names = append(names, batch...)
		if len(names) > tarcopy.MaxEntries {
			return errTooManyFiles
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return c.skip(entryName, err, false)
		}
	}
	slices.Sort(names)
	for _, n := range names {
		if err := c.add(out, fd, n, entryName+"/"+n, depth+1); err != nil {
			deletedSinceListed := errors.Is(err, fs.ErrNotExist)
			if c.strict || !deletedSinceListed {
				return err
			}
		}
	}
	return nil
}

// skip records a notice for an unreadable file. It returns an error instead if the file does not
// exist or if fatal is true. Callers set fatal for the requested path itself.
func (c *copier) skip(entryName string, err error, fatal bool) error {
	if fatal || c.strict || errors.Is(err, fs.ErrNotExist) {
		return &fs.PathError{Op: "open", Path: entryName, Err: err}
	}
	c.notice("%s: %v", entryName, err)
	return nil
}

// addFile archives a regular file with the size that the file had when it was opened, so that the
// copy of a growing file ends. A file that shrinks is padded with zeros.
func (c *copier) addFile(out *tar.Writer, h *tar.Header, dir int, name string, st *unix.Stat_t) error {
	fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return c.skip(h.Name, err, !strings.Contains(h.Name, "/"))
	}
	f := os.NewFile(uintptr(fd), h.Name)
	defer f.Close()
	if err := unix.Fstat(fd, st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		if c.strict {
			return &fs.PathError{Op: "stat", Path: h.Name, Err: cmp.Or(err, errors.New("the file type changed"))}
		}
		c.notice("%s: the file type changed during the copy", h.Name)
		return nil // reported as a notice
	}
	h.Size = st.Size
	if st.Nlink > 1 {
		key := inode{uint64(st.Dev), st.Ino} //nolint:unconvert // Dev is not uint64 on every architecture
		if first, seen := c.linked[key]; seen {
			h.PAXRecords = map[string]string{tarcopy.RecordLink: first}
		} else {
			c.linked[key] = h.Name
		}
	}
	content, truncated, err := tarcopy.Content(h, f)
	if err != nil {
		return c.skip(h.Name, err, !strings.Contains(h.Name, "/"))
	}
	if truncated {
		c.notice("%s: data after the first 1 MiB", h.Name)
	}
	if err := c.count(h.Size); err != nil {
		return err
	}
	if err := out.WriteHeader(h); err != nil {
		return err
	}
	n, err := io.CopyN(out, content, h.Size)
	if n == h.Size {
		return nil
	}
	if c.strict {
		if errors.Is(err, io.EOF) {
			return fmt.Errorf("%s ends after %d of %d bytes", h.Name, n, h.Size)
		}
		return err
	}
	var pathErr *fs.PathError // an error reading the file; errors writing to out go to the caller
	if err != nil && !errors.Is(err, io.EOF) && !errors.As(err, &pathErr) {
		return err
	}
	c.notice("%s: data after byte %d, because the file shrank or could not be read; it is padded with zeros", h.Name, n)
	_, err = io.CopyN(out, zeroes{}, h.Size-n)
	return err
}

type zeroes struct{}

func (zeroes) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}
