package dirsnapshot

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/internal/backup/tarcopy"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const maxNotices = 20

// A packer writes the same archive as the copy process of a container.
type packer struct {
	ctx     context.Context
	out     *tar.Writer
	raw     io.Writer // below out, for sparse files
	top     string    // the requested path
	found   bool
	dirs    map[string]bool   // the paths of the directories that have been written
	linked  map[string]string // the name of the first entry for each file with hard links
	notices []string
	zeros   []byte
}

func (w *packer) notice(text string) {
	if len(w.notices) < maxNotices {
		w.notices = append(w.notices, text)
	}
}

// entryName returns the name for a path relative to top.
func (w *packer) entryName(rest string) string {
	return path.Join(path.Base(cmp.Or(w.top, "root")), rest)
}

func (w *packer) add(store *packs.Store, f *replication.File) error {
	rest, _ := relative(f.Path, w.top)
	parent, _ := path.Split(f.Path)
	if rest != "" && !w.dirs[strings.TrimSuffix(parent, "/")] { // a member below a path that the snapshot lacks
		return nil
	}
	w.found = true

	h := &tar.Header{
		Name: w.entryName(rest), Mode: int64(f.Mode & 0o7777), Uid: int(f.UID), Gid: int(f.GID),
		ModTime: f.ModTime, Format: tar.FormatPAX,
	}
	switch f.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		return w.addFile(store, h, f)
	case unix.S_IFDIR:
		h.Typeflag = tar.TypeDir
		h.Name += "/"
		w.dirs[f.Path] = true
	case unix.S_IFLNK:
		h.Typeflag = tar.TypeSymlink
		h.Linkname = f.Target
	default:
		w.notice(disk.QuotePath(h.Name) + ": devices, pipes and sockets cannot be copied")
		return nil
	}
	return w.out.WriteHeader(h)
}

func (w *packer) addFile(store *packs.Store, h *tar.Header, f *replication.File) error {
	h.Typeflag = tar.TypeReg
	h.Size = f.Size
	if f.Link != "" {
		first := w.linked[f.Link]
		if rest, isIncluded := relative(f.Link, w.top); isIncluded {
			first = w.entryName(rest)
		}
		if first == "" {
			w.linked[f.Link] = h.Name
		} else {
			h.PAXRecords = map[string]string{tarcopy.RecordLink: first}
		}
	}

	parts := sparsetar.BlockParts(f.Size, f.BlockSize(), func(i int) bool {
		_, hasData := f.BlockSum(i)
		return hasData
	})
	if sparsetar.DataBytes(parts) < f.Size {
		return w.addSparse(store, h, f, parts)
	}

	if err := w.out.WriteHeader(h); err != nil {
		return err
	}
	return w.writeParts(w.out, store, h, f, parts)
}

// addSparse writes a file without its holes, which package tar cannot do.
func (w *packer) addSparse(store *packs.Store, h *tar.Header, f *replication.File, parts []sparsetar.Part) error {
	if err := w.out.Flush(); err != nil {
		return err
	}
	stored, err := sparsetar.WriteHeader(w.raw, h, parts, false)
	if err != nil {
		return err
	}
	if err := w.writeParts(w.raw, store, h, f, parts); err != nil {
		return err
	}

	_, err = w.raw.Write(make([]byte, sparsetar.Padding(stored)))
	return err
}

func (w *packer) writeParts(out io.Writer, store *packs.Store, h *tar.Header, f *replication.File, parts []sparsetar.Part) error {
	for _, p := range parts {
		for offset := p.Offset; offset < p.Offset+p.Length; offset += f.BlockSize() {
			data, err := w.block(store, f, int(offset/f.BlockSize()))
			if err != nil {
				return fmt.Errorf("%s: %w", disk.QuotePath(h.Name), err)
			}
			if _, err := out.Write(data); err != nil {
				return err
			}
		}
	}
	return w.ctx.Err()
}

func (w *packer) block(store *packs.Store, f *replication.File, i int) ([]byte, error) {
	if err := w.ctx.Err(); err != nil {
		return nil, err
	}
	if id, hasData := f.BlockSum(i); hasData {
		return store.Get(id)
	}

	size := int(min(f.BlockSize(), f.Size-int64(i)*f.BlockSize()))
	if len(w.zeros) < size {
		w.zeros = make([]byte, size)
	}
	return w.zeros[:size], nil
}
