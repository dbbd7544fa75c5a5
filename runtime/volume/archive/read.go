package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"

	"github.com/skein-dev/skein/runtime/disk"
)

// Unpack puts the data of a full archive, and of changes upon it, into an empty folder that
// nobody else uses. An archive is not trusted: nothing in it leads out of the folder, and no more
// than limit bytes are written. What fails leaves half of it behind.
func Unpack(ctx context.Context, dir string, limit int64, archives ...io.Reader) (*Result, error) {
	t, err := openTree(dir, limit)
	if err != nil {
		return nil, err
	}
	defer t.close()
	r := &reader{ctx: ctx, tree: t, sums: map[string]sum{}}
	t.notice = func(format string, args ...any) { r.result.notice(format, args...) }
	for _, a := range archives {
		if err := r.archive(a); err != nil {
			return nil, err
		}
	}
	return r.result, t.settle()
}

// Check reads an archive whole and compares the sums in it with its files. Changes may be
// checked alone.
func Check(ctx context.Context, archives ...io.Reader) (*Result, error) {
	r := &reader{ctx: ctx, sums: map[string]sum{}}
	for _, a := range archives {
		if err := r.archive(a); err != nil {
			return nil, err
		}
	}
	return r.result, nil
}

// Describe reads what an archive says it is of, from its beginning.
func Describe(r io.Reader) (About, error) {
	packed, err := decompress(r)
	if err != nil {
		return About{}, err
	}
	defer packed.Close()
	return readAbout(tar.NewReader(packed))
}

// A reader reads archives, one upon the other.
type reader struct {
	ctx     context.Context
	tree    *tree // nil: only the sums are compared
	result  *Result
	sums    map[string]sum // of the regular files that are there now
	partial bool           // the full archive was not read
	listed  int            // checksums that the current archive has listed so far
	buf     []byte
	source  error // why an archive could not be read to its end
}

func (r *reader) archive(from io.Reader) error {
	packed, err := decompress(readerFunc(func(b []byte) (int, error) {
		if err := r.ctx.Err(); err != nil {
			return 0, err
		}
		n, err := from.Read(b)
		if err != nil && !errors.Is(err, io.EOF) {
			r.source = err
		}
		return n, err
	}))
	if err != nil {
		return err
	}
	defer packed.Close()
	in := newTarReader(packed)
	about, err := readAbout(in.Reader)
	if err != nil {
		return cmp.Or(r.source, err)
	}
	if err := r.follows(&about); err != nil {
		return err
	}
	if r.result == nil {
		r.result = &Result{}
	}
	r.result.About, r.listed = about, 0
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return damaged("it ends before its sums")
		}
		if err != nil {
			return r.unreadable(err)
		}
		switch {
		case h.Name == sumsFile:
			if err := r.compare(in); err != nil {
				return r.unreadable(err)
			}
			if r.listed < len(r.sums) {
				return damaged("%d files have no sum", len(r.sums)-r.listed)
			}
			return r.rest(in.Reader, packed)
		case h.Name == sparseSumsFile:
			err = r.compare(in)
		case h.Name == deletedFile && about.Base != "":
			err = r.delete(in)
		default:
			err = r.file(h, in)
		}
		if err != nil {
			return r.unreadable(fmt.Errorf("%s: %w", disk.QuotePath(h.Name), err))
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// readAbout reads the first file of an archive.
func readAbout(in *tar.Reader) (a About, err error) {
	const enough = 64 << 10
	h, err := in.Next()
	if err != nil || h.Name != aboutFile || h.Size > enough {
		return a, fmt.Errorf("%w, or no backup of a volume: it does not begin with %s", ErrDamaged, aboutFile)
	}
	body, err := io.ReadAll(in)
	if err == nil {
		err = json.Unmarshal(body, &a)
	}
	switch {
	case err != nil:
		return a, damaged("read %s: %w", aboutFile, err)
	case a.Format > format:
		return a, fmt.Errorf("the backup is of a newer build: its format is %d, and this build reads %d", a.Format, format)
	}
	return a, nil
}

// follows refuses an archive that does not belong upon the one before.
func (r *reader) follows(about *About) error {
	switch {
	case about.Base == "" && r.result != nil:
		return fmt.Errorf("%s is a full backup, and no changes of %s", about.ID, r.result.ID)
	case about.Base != "" && r.result != nil && about.Base != r.result.ID:
		return fmt.Errorf("%s has the changes of %s, not of %s", about.ID, about.Base, r.result.ID)
	case about.Base != "" && r.result == nil && r.tree != nil:
		return fmt.Errorf("%s has only what changed since %s: that is needed, too", about.ID, about.Base)
	case about.Base != "" && r.result == nil:
		r.partial = true
	}
	return nil
}

// unreadable tells errors of the archive from those of this machine.
func (r *reader) unreadable(err error) error {
	if r.ctx.Err() != nil {
		return r.ctx.Err()
	}
	if r.source != nil {
		return r.source
	}
	if local := (*localError)(nil); errors.As(err, &local) || errors.Is(err, ErrDamaged) {
		return err
	}
	return damaged("%w", err)
}

// A localError is of the machine that unpacks, and says nothing of the archive.
type localError struct{ error }

func (e *localError) Unwrap() error { return e.error }

// rest demands that nothing follows, and has the sums of the compressed data checked.
func (r *reader) rest(in *tar.Reader, packed io.Reader) error {
	if h, err := in.Next(); err == nil {
		return damaged("%s follows the sums", disk.QuotePath(h.Name))
	} else if !errors.Is(err, io.EOF) {
		return r.unreadable(err)
	}
	if _, err := io.Copy(io.Discard, packed); err != nil {
		return r.unreadable(err)
	}
	return nil
}

// delete removes what the full archive had and the volume has no longer.
func (r *reader) delete(in io.Reader) error {
	gone := map[string]bool{}
	err := readDeleted(in, func(name string) error {
		gone[name] = true
		if r.tree != nil {
			return r.tree.remove(name)
		}
		return nil
	})
	if err != nil || len(gone) == 0 {
		return err
	}
	maps.DeleteFunc(r.sums, func(name string, _ sum) bool { return covers(gone, name) })
	return nil
}

// entrySize is what a file takes of the disk beside its data, about: an archive of empty files is
// small.
const entrySize = 512

// file takes one file of the volume.
func (r *reader) file(h *tar.Header, in *tarReader) error {
	name := "."
	if h.Name != dataDir+"/" {
		var err error
		if name, err = inData(strings.TrimSuffix(h.Name, "/")); err != nil {
			return err
		}
	} else if h.Typeflag != tar.TypeDir {
		return damaged("it is no folder")
	}
	if r.tree != nil {
		if r.tree.left -= entrySize; r.tree.left < 0 {
			return &localError{ErrNoRoom}
		}
	}
	r.result.Files++
	delete(r.sums, name)
	switch h.Typeflag {
	case tar.TypeReg:
		return in.regular(h, func(c *content) error { return r.regular(name, h, c) })
	case tar.TypeLink:
		target, err := inData(h.Linkname)
		if err != nil {
			return err
		}
		data, there := r.sums[target]
		if there {
			r.sums[name] = data
		} else if !r.partial {
			return damaged("it is a link to %s, which is not there", disk.QuotePath(target))
		}
		if r.tree != nil {
			return r.tree.link(name, target)
		}
	case tar.TypeDir, tar.TypeSymlink, tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
		if r.tree != nil {
			return r.tree.other(name, h)
		}
	default:
		return damaged("%q is no type of a file", h.Typeflag)
	}
	return nil
}

// regular reads a regular file to its end and records its checksum.
func (r *reader) regular(name string, h *tar.Header, c *content) error {
	if r.buf == nil {
		r.buf = make([]byte, 256<<10)
	}
	fill := func(write func([]byte, int64) error) (err error) {
		r.sums[name], err = c.copy(r.ctx, r.buf, write)
		return err
	}
	if r.tree == nil {
		r.result.Bytes += dataBytes(c.parts)
		return fill(nil)
	}
	left := r.tree.left
	err := r.tree.regular(name, h, fill)
	r.result.Bytes += left - r.tree.left
	return err
}

// compare compares the files that were read with a list of checksums.
func (r *reader) compare(in io.Reader) error {
	return readSums(in, func(name string, want sum) error {
		r.listed++
		if have, there := r.sums[name]; !there && !r.partial {
			return damaged("%s is missing", disk.QuotePath(name))
		} else if there && have != want {
			return damaged("%s is not as it was when it was saved", disk.QuotePath(name))
		}
		return nil
	})
}
