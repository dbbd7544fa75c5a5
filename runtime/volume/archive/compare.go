package archive

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/runtime/disk"
)

// errDiffers ends a comparison.
var errDiffers = errors.New("the file differs")

// Compare reports whether the entries of a full archive exist below the open directory dir, with the same
// types, owners, modes, contents and link targets. It ignores times and extended attributes, and stops
// reading at the first difference. Unlike Check, it does not verify the archive's checksums.
//
// locate returns the path in dir for an entry's name, which is "." for the root, or false to skip the
// entry. entries is the number of those that were compared.
func Compare(ctx context.Context, r io.Reader, dir int, locate func(name string) (string, bool)) (entries int64, equal bool, _ error) {
	zr, err := decompress(r)
	if err != nil {
		return 0, false, err
	}
	defer zr.Close()
	in := sparsetar.NewReader(zr)
	if _, err := readAbout(in); err != nil {
		return 0, false, err
	}

	c := &comparison{ctx: ctx, in: in, dir: dir, locate: locate, saved: make([]byte, len(zeros)), live: make([]byte, len(zeros))}
	err = c.run()
	if errors.Is(err, errDiffers) {
		return c.entries, false, nil
	}
	return c.entries, err == nil, err
}

type comparison struct {
	ctx         context.Context
	in          *sparsetar.Reader
	dir         int
	locate      func(string) (string, bool)
	entries     int64
	saved, live []byte // buffers
}

func (c *comparison) run() error {
	for c.ctx.Err() == nil {
		h, err := c.in.Next()
		switch {
		case errors.Is(err, io.EOF):
			return damaged("the archive ends before its checksums")
		case err != nil:
			return err
		case h.Name == sumsFile:
			return nil
		case !strings.HasPrefix(h.Name, dataDir+"/"):
			continue
		}

		name, ok, err := c.pathOf(h.Name)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		c.entries++
		if err := c.entry(name, h); err != nil {
			return err
		}
	}
	return c.ctx.Err()
}

// pathOf returns the path in c.dir for a name in the archive.
func (c *comparison) pathOf(entry string) (name string, ok bool, err error) {
	name = "."
	if entry != dataDir+"/" {
		name, err = dataPath(strings.TrimSuffix(entry, "/"))
	}
	if err != nil {
		return "", false, err
	}

	name, ok = c.locate(name)
	return name, ok, nil
}

// stat opens the directory of a file, which the caller must close.
func (c *comparison) stat(name string, st *unix.Stat_t) (parent int, err error) {
	parent, err = disk.OpenBeneath(c.dir, path.Dir(name), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return -1, errDiffers
	}
	if unix.Fstatat(parent, path.Base(name), st, unix.AT_SYMLINK_NOFOLLOW) != nil {
		_ = unix.Close(parent)
		return -1, errDiffers
	}
	return parent, nil
}

func (c *comparison) entry(name string, h *tar.Header) error {
	var st unix.Stat_t
	parent, err := c.stat(name, &st)
	if err != nil {
		return err
	}
	defer unix.Close(parent)

	if h.Typeflag == tar.TypeLink {
		return c.hardLink(&st, h.Linkname)
	}
	sameOwner := int(st.Uid) == h.Uid && int(st.Gid) == h.Gid
	sameMode := entryTypes[st.Mode&unix.S_IFMT] == h.Typeflag && int64(st.Mode&0o7777) == h.Mode&0o7777
	if !sameOwner || !sameMode {
		return errDiffers
	}

	same := true
	switch h.Typeflag {
	case tar.TypeReg:
		if st.Size != h.Size {
			return errDiffers
		}
		return c.content(parent, path.Base(name), contentOf(h, c.in))
	case tar.TypeSymlink:
		target, err := os.Readlink(disk.PathAt(parent, path.Base(name)))
		same = err == nil && target == h.Linkname
	case tar.TypeChar, tar.TypeBlock:
		same = int64(unix.Major(st.Rdev)) == h.Devmajor && int64(unix.Minor(st.Rdev)) == h.Devminor
	}
	if !same {
		return errDiffers
	}
	return nil
}

func (c *comparison) hardLink(st *unix.Stat_t, target string) error {
	name, ok, err := c.pathOf(target)
	if err != nil {
		return err
	}
	if !ok {
		return errDiffers
	}

	var other unix.Stat_t
	parent, err := c.stat(name, &other)
	if err != nil {
		return err
	}
	_ = unix.Close(parent)
	if other.Dev != st.Dev || other.Ino != st.Ino {
		return errDiffers
	}
	return nil
}

func (c *comparison) content(parent int, name string, saved *content) error {
	fd, err := openFile(parent, name)
	if err != nil {
		return errDiffers
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()

	var end int64
	for _, p := range saved.parts {
		if err := c.hole(file, end, p.Offset); err != nil {
			return err
		}

		end = p.Offset + p.Length
		for offset := p.Offset; offset < end; offset += int64(len(c.saved)) {
			b := c.saved[:min(end-offset, int64(len(c.saved)))]
			if _, err := saved.read(b, offset); err != nil {
				return err
			}
			if err := c.data(file, b, offset); err != nil {
				return err
			}
		}
	}
	return c.hole(file, end, saved.size)
}

// hole checks that a range of a file is zeros, without reading its holes.
func (c *comparison) hole(file *os.File, offset, end int64) error {
	for ; offset < end; offset += int64(len(zeros)) {
		next, err := file.Seek(offset, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) || err == nil && next >= end {
			return nil
		}
		offset = max(offset, next)
		if err := c.data(file, zeros[:min(end-offset, int64(len(zeros)))], offset); err != nil {
			return err
		}
	}
	return nil
}

func (c *comparison) data(file *os.File, want []byte, offset int64) error {
	got := c.live[:len(want)]
	if _, err := file.ReadAt(got, offset); err != nil || !bytes.Equal(got, want) {
		return errDiffers
	}
	return c.ctx.Err()
}
