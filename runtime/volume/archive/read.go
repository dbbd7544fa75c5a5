package archive

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/internal/backup/tartree"
	"github.com/skein-dev/skein/runtime/disk"
)

// Unpack extracts a full archive, followed by any incremental ones, into an empty directory that
// nothing else uses. Archives are untrusted: no entry can escape the directory, and at most limit
// bytes are written. On error, the directory is left partly populated.
func Unpack(ctx context.Context, dir string, limit int64, archives ...io.Reader) (*Result, error) {
	r := &reader{ctx: ctx, sums: newFileSums(len(archives))}
	t, err := tartree.NewUnpacker(dir, tartree.Options{
		Limit: limit, Replace: true, SetAttributes: r.setAttributes,
		Notice: func(format string, args ...any) { r.result.notice(format, args...) },
	})
	if err != nil {
		return nil, err
	}
	defer t.Close()

	r.tree = t
	r.queue = newWriteQueue()
	readErr := r.chain(archives)
	writeErr := r.queue.close() // concerns an earlier entry than readErr
	if err := cmp.Or(writeErr, readErr); err != nil {
		return nil, err
	}

	if r.result != nil {
		r.result.Bytes = t.Written()
	}
	return r.result, t.FinishDirs()
}

// Check reads archives completely and verifies the checksums of their files. An incremental archive
// may be checked on its own.
func Check(ctx context.Context, archives ...io.Reader) (*Result, error) {
	r := &reader{ctx: ctx, sums: newFileSums(len(archives))}
	if err := r.chain(archives); err != nil {
		return nil, err
	}
	return r.result, nil
}

// Describe reads the metadata at the start of an archive.
func Describe(r io.Reader) (About, error) {
	zr, err := decompress(r)
	if err != nil {
		return About{}, err
	}
	defer zr.Close()
	return readAbout(sparsetar.NewReader(zr))
}

// reader reads a chain of archives in order.
type reader struct {
	ctx       context.Context
	tree      *tartree.Unpacker // nil when only verifying checksums
	queue     *writeQueue       // makes all changes to tree
	result    *Result
	sums      *fileSums // checksums of the current regular files
	partial   bool      // the full archive was not read
	listed    int       // checksums that the current archive has listed so far
	buf       []byte
	sourceErr error // error from the underlying reader
}

func (r *reader) chain(archives []io.Reader) error {
	for _, a := range archives {
		if err := r.archive(a); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) archive(from io.Reader) error {
	zr, err := decompress(readerFunc(func(b []byte) (int, error) {
		if err := r.ctx.Err(); err != nil {
			return 0, err
		}
		n, err := from.Read(b)
		if err != nil && !errors.Is(err, io.EOF) {
			r.sourceErr = err
		}
		return n, err
	}))
	if err != nil {
		return err
	}
	defer zr.Close()
	in := sparsetar.NewReader(zr)
	about, err := readAbout(in)
	if err != nil {
		return cmp.Or(r.sourceErr, err)
	}
	if err := r.checkChain(&about); err != nil {
		return err
	}
	if r.result == nil {
		r.result = &Result{}
	}
	r.result.About = about
	r.listed = 0
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return damaged("the archive ends before its checksums")
		}
		if err != nil {
			return r.classify(err)
		}
		switch {
		case h.Name == sumsFile:
			if err := r.compare(in); err != nil {
				return r.classify(err)
			}
			if r.listed < r.sums.len() {
				return damaged("%d files have no checksum", r.sums.len()-r.listed)
			}
			return r.checkTrailer(in, zr)
		case h.Name == sparseSumsFile, h.Name == blockSumsFile:
			err = r.compare(in)
		case h.Name == deletedFile && about.Base != "":
			err = r.delete(in)
		default:
			err = r.file(h, in)
		}
		if err != nil {
			return r.classify(fmt.Errorf("%s: %w", disk.QuotePath(h.Name), err))
		}
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// readAbout reads the first file of an archive.
func readAbout(in *sparsetar.Reader) (a About, err error) {
	const maxAboutSize = 64 << 10
	h, err := in.Next()
	if err != nil || h.Name != aboutFile || h.Size > maxAboutSize {
		return a, fmt.Errorf("%w or is not a volume backup: it does not start with %s", ErrDamaged, aboutFile)
	}
	body, err := io.ReadAll(in)
	if err == nil {
		err = json.Unmarshal(body, &a)
	}
	switch {
	case err != nil:
		return a, damaged("read %s: %w", aboutFile, err)
	case a.Format > blockFormat:
		return a, fmt.Errorf("the backup was written by a newer build: its format is %d, but this build supports up to %d", a.Format, blockFormat)
	}
	return a, nil
}

// checkChain returns an error unless the archive is based on the previous one.
func (r *reader) checkChain(about *About) error {
	switch {
	case about.Base == "" && r.result != nil:
		return fmt.Errorf("%s is a full backup, not an incremental backup of %s", about.ID, r.result.ID)
	case about.Base != "" && r.result != nil && about.Base != r.result.ID:
		return fmt.Errorf("%s is an incremental backup of %s, not of %s", about.ID, about.Base, r.result.ID)
	case about.Base != "" && r.result == nil && r.tree != nil:
		return fmt.Errorf("%s is an incremental backup; its full backup %s is also required", about.ID, about.Base)
	case about.Base != "" && r.result == nil:
		r.partial = true
	}
	return nil
}

// classify wraps err in ErrDamaged unless it was caused by the context, the source or the local
// host.
func (r *reader) classify(err error) error {
	if r.ctx.Err() != nil {
		return r.ctx.Err()
	}
	if r.sourceErr != nil {
		return r.sourceErr
	}
	if local := (*tartree.LocalError)(nil); errors.As(err, &local) || errors.Is(err, ErrDamaged) {
		return err
	}
	return damaged("%w", err)
}

// checkTrailer verifies that no entry follows, and reads to the end so that zstd verifies its own
// checksum.
func (r *reader) checkTrailer(in *sparsetar.Reader, zr io.Reader) error {
	if h, err := in.Next(); err == nil {
		return damaged("unexpected entry %s after the checksums", disk.QuotePath(h.Name))
	} else if !errors.Is(err, io.EOF) {
		return r.classify(err)
	}
	if _, err := io.Copy(io.Discard, zr); err != nil {
		return r.classify(err)
	}
	return nil
}

// delete removes the files in an incremental archive's deleted list.
func (r *reader) delete(in io.Reader) error {
	deleted := map[string]bool{}
	err := readDeleted(in, func(name string) error {
		deleted[name] = true
		if r.tree != nil {
			return r.queue.add(deletedFile, len(name), func() error { return r.tree.Remove(name) })
		}
		return nil
	})
	if err != nil || len(deleted) == 0 {
		return err
	}
	r.sums.removeTrees(deleted)
	return nil
}

// entrySize is the approximate disk usage of a file, excluding its data. It counts against the
// limit, so that a small archive of many empty files cannot fill the disk.
const entrySize = 512

// file processes one tar entry from the volume's data directory.
func (r *reader) file(h *tar.Header, in *sparsetar.Reader) error {
	name := "."
	if h.Name != dataDir+"/" {
		var err error
		if name, err = dataPath(strings.TrimSuffix(h.Name, "/")); err != nil {
			return err
		}
	} else if h.Typeflag != tar.TypeDir {
		return damaged("not a directory")
	}
	if r.tree != nil {
		if err := r.queue.add(h.Name, in.HeaderSize(), func() error { return r.tree.Reserve(entrySize) }); err != nil {
			return err
		}
	}
	if name != "." {
		r.result.Files++
	}
	r.sums.remove(name)
	switch h.Typeflag {
	case tar.TypeReg:
		return r.regular(name, h, contentOf(h, in))
	case tar.TypeLink:
		target, err := dataPath(h.Linkname)
		if err != nil {
			return err
		}
		data, ok := r.sums.get(target)
		if ok {
			r.sums.set(name, data)
		} else if !r.partial {
			return damaged("hard link to missing file %s", disk.QuotePath(target))
		}
		if r.tree != nil {
			return r.queue.add(h.Name, 0, func() error { return r.tree.Link(name, target) })
		}
	case tar.TypeDir, tar.TypeSymlink, tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
		if r.tree != nil {
			return r.queue.add(h.Name, 0, func() error { return r.tree.Add(name, h) })
		}
	default:
		return damaged("unsupported entry type %q", h.Typeflag)
	}
	return nil
}

// contentOf returns the content of the current entry, which is a regular file.
func contentOf(h *tar.Header, in *sparsetar.Reader) *content {
	comment := h.PAXRecords[sparsetar.CommentRecord]
	return &content{
		size: h.Size, parts: in.Parts(), sparse: comment == sparsetar.Comment, sumBlock: commentBlockSize(comment),
		read: func(b []byte, _ int64) (int, error) { return io.ReadFull(in, b) },
	}
}

// regular reads a regular file to its end and records its checksum.
func (r *reader) regular(name string, h *tar.Header, c *content) error {
	if r.buf == nil {
		r.buf = make([]byte, 256<<10)
	}
	fill := func(write func([]byte, int64) error) error {
		checksum, err := c.copy(r.ctx, r.buf, write)
		r.sums.set(name, shorten(checksum))
		return err
	}
	if r.tree == nil {
		r.result.Bytes += sparsetar.DataBytes(c.parts)
		return fill(nil)
	}

	if err := r.queue.add(h.Name, 0, func() error { return r.tree.Create(name) }); err != nil {
		return err
	}
	err := fill(func(b []byte, offset int64) error {
		data := r.queue.keep(b)
		return r.queue.add(h.Name, len(data), func() error { return r.tree.Write(data, offset) })
	})
	if err != nil {
		return err
	}
	return r.queue.add(h.Name, 0, func() error { return r.tree.FinishFile(h) })
}

// compare compares the files that were read with a list of checksums.
func (r *reader) compare(in io.Reader) error {
	return readSums(in, func(name string, want sum) error {
		r.listed++
		if got, ok := r.sums.get(name); !ok && !r.partial {
			return damaged("%s is missing", disk.QuotePath(name))
		} else if ok && got != shorten(want) {
			return damaged("checksum mismatch for %s", disk.QuotePath(name))
		}
		return nil
	})
}
