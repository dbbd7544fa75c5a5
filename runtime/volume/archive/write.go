package archive

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/runtime/disk"
)

// Write archives the files in dir, which must not change meanwhile. If base is not nil, it writes
// an incremental archive that omits unchanged files. The returned Index can be the base of later
// archives.
func Write(ctx context.Context, w io.Writer, dir string, about About, base *Index) (*Result, *Index, error) {
	return WriteCached(ctx, w, dir, about, base, nil)
}

// WriteCached is like Write, but takes the checksums of unchanged files from a Cache, which may be
// nil. An incremental archive then does not read the files that it omits.
func WriteCached(
	ctx context.Context, w io.Writer, dir string, about About, base *Index, cache *Cache,
) (*Result, *Index, error) {
	p, err := newPlan(ctx, dir, base, cache)
	if err != nil {
		return nil, nil, err
	}
	about.Format = p.format
	about.Base = ""
	if base != nil {
		about.Base = base.ID
	}
	root, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(root)
	zw, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, nil, err
	}
	a := &writer{
		ctx: ctx, zw: zw, tar: tar.NewWriter(zw), root: root, plan: p, base: base, result: &Result{About: about},
		index: &Index{ID: about.ID, entries: map[string]entry{}}, links: map[inode]firstLink{}, buf: make([]byte, 256<<10),
		cache: cache, ahead: newReadAhead(root, p.reads), meter: backupsource.MeterOf(ctx),
	}
	a.meter.Expect(p.bytes)
	err = a.writeAll()
	if err == nil {
		err = a.tar.Close()
	}
	if err := errors.Join(err, zw.Close()); err != nil {
		return nil, nil, err
	}
	return a.result, a.index, nil
}

// firstLink is the first name seen for a hard-linked file.
type firstLink struct {
	name    string
	data    sum
	written bool // in this archive
}

type writer struct {
	ctx    context.Context
	zw     io.Writer // the stream under tar, for entries that package tar cannot write
	tar    *tar.Writer
	root   int
	plan   *plan
	base   *Index
	result *Result
	index  *Index
	links  map[inode]firstLink
	buf    []byte
	cache  *Cache
	ahead  *readAhead
	meter  *backupsource.Meter
}

func (a *writer) writeAll() error {
	about, err := json.MarshalIndent(a.result.About, "", "  ")
	if err != nil {
		return err
	}
	if err := a.writeMeta(aboutFile, append(about, '\n')); err != nil {
		return err
	}
	if a.base != nil {
		var list bytes.Buffer
		for _, name := range slices.Sorted(maps.Keys(a.plan.deleted)) {
			list.WriteString(deletedLine(name))
		}
		if err := a.writeMeta(deletedFile, list.Bytes()); err != nil {
			return err
		}
	}
	for _, name := range a.plan.names {
		if err := a.ctx.Err(); err != nil {
			return err
		}
		if err := a.file(name); err != nil {
			return fmt.Errorf("%s: %w", disk.QuotePath(name), err)
		}
	}
	plain, sparse := a.sums()
	if len(sparse) > 0 {
		if err := a.writeMeta(sparseSumsFile, sparse); err != nil {
			return err
		}
		// Listing SPARSESUMS also keeps SHA256SUMS from being empty; sha256sum rejects an empty
		// list.
		plain = fmt.Appendf(plain, "%x  %s\n", sha256.Sum256(sparse), sparseSumsFile)
	}
	return a.writeMeta(sumsFile, plain)
}

// writeMeta writes one of the archive's own metadata files.
func (a *writer) writeMeta(name string, body []byte) error {
	if err := a.tar.WriteHeader(metaHeader(name, len(body), a.result.Moment)); err != nil {
		return err
	}
	_, err := a.tar.Write(body)
	return err
}

func metaHeader(name string, size int, at time.Time) *tar.Header {
	return &tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o600, Size: int64(size), ModTime: at.Truncate(time.Second), Format: tar.FormatPAX}
}

// sums returns the checksum lists for all regular files of the volume, by kind of checksum.
func (a *writer) sums() (plain, sparse []byte) {
	for _, name := range slices.Sorted(maps.Keys(a.index.entries)) {
		e := a.index.entries[name]
		if e.kind != tar.TypeReg && e.kind != tar.TypeLink {
			continue
		}
		line := nameLine(fmt.Sprintf("%x  ", e.data), dataDir+"/"+name)
		if e.sparse {
			sparse = append(sparse, line...)
		} else {
			plain = append(plain, line...)
		}
	}
	return plain, sparse
}

// file writes one file, unless it is unchanged from the base.
func (a *writer) file(name string) error {
	dir, err := disk.OpenBeneath(a.root, path.Dir(name), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	fd, err := unix.Openat(dir, path.Base(name), unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	h, err := header(fd, &st)
	if err != nil {
		return err
	}
	h.Name = dataDir + "/" + name
	if name == "." {
		h.Name = dataDir
	}
	if h.Typeflag == tar.TypeDir {
		h.Name += "/"
	}
	if h.PAXRecords, err = attributes(disk.PathAt(dir, path.Base(name))); err != nil {
		return err
	}
	key := inode{st.Dev, st.Ino}
	target, linked := a.links[key]
	if linked {
		h.Typeflag = tar.TypeLink
		h.Linkname = dataDir + "/" + target.name
		h.Size = 0
		h.PAXRecords = nil
	}
	e := entry{kind: h.Typeflag, meta: hashMeta(h), data: target.data, sparse: a.plan.sparse[key]}
	prev := entry{}
	known := false
	if a.base != nil && !a.plan.isDeleted(name) {
		prev, known = a.base.entries[name]
	}
	same := known && prev.kind == e.kind && prev.meta == e.meta
	written := false
	switch h.Typeflag {
	case tar.TypeReg:
		layout := a.plan.layouts[key]
		unchanged := same && layout.hasSum(prev.data, e.sparse)
		if unchanged {
			e.data = prev.data
		} else if written, err = a.regular(fd, name, h, &e, same, prev.data); err != nil {
			return err
		}
		a.cache.add(layout, &cachedFile{sum: e.data, sparse: e.sparse, read: !unchanged})
		if st.Nlink > 1 {
			a.links[key] = firstLink{name, e.data, written}
		}
	case tar.TypeLink:
		if !same || target.written {
			written = true
			err = a.tar.WriteHeader(h)
		}
	default:
		if !same || h.Typeflag == tar.TypeDir { // unpacking changes the mtime of directories
			written = true
			err = a.tar.WriteHeader(h)
		}
	}
	if written && name != "." {
		a.result.Files++
	}
	if name != "." {
		a.index.entries[name] = e
	}
	return err
}

// header returns the tar header of a file, without its name and extended attributes.
func header(fd int, st *unix.Stat_t) (*tar.Header, error) {
	h := &tar.Header{
		Mode: int64(st.Mode & 0o7777), Uid: int(st.Uid), Gid: int(st.Gid), ModTime: time.Unix(st.Mtim.Unix()), Format: tar.FormatPAX,
	}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		h.Typeflag = tar.TypeReg
		h.Size = st.Size
	case unix.S_IFDIR:
		h.Typeflag = tar.TypeDir
	case unix.S_IFLNK:
		h.Typeflag = tar.TypeSymlink
		target := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(fd, "", target)
		if err != nil {
			return nil, err
		}
		h.Linkname = string(target[:n])
	case unix.S_IFIFO:
		h.Typeflag = tar.TypeFifo
	case unix.S_IFCHR, unix.S_IFBLK:
		h.Typeflag = tar.TypeChar
		if st.Mode&unix.S_IFMT == unix.S_IFBLK {
			h.Typeflag = tar.TypeBlock
		}
		h.Devmajor = int64(unix.Major(st.Rdev))
		h.Devminor = int64(unix.Minor(st.Rdev))
	default:
		return nil, errChanged
	}
	return h, nil
}

// hashMeta hashes the metadata of a file. The hashed text must not change, because indexes store
// the result.
func hashMeta(h *tar.Header) sum {
	var text bytes.Buffer
	fmt.Fprintf(&text, "%c %o %d %d %d %d %d %d %q", h.Typeflag, h.Mode, h.Uid, h.Gid, h.Size, h.ModTime.UnixNano(), h.Devmajor, h.Devminor, h.Linkname)
	for _, name := range slices.Sorted(maps.Keys(h.PAXRecords)) {
		fmt.Fprintf(&text, " %q=%q", name, h.PAXRecords[name])
	}
	return sha256.Sum256(text.Bytes())
}

// errChanged means that a source file was modified while it was being archived.
var errChanged = errors.New("file changed while it was being read")

// regular sets e.data, and writes the file unless the base has the same metadata and checksum.
// Equal metadata does not imply equal contents, because programs can set the modification time.
func (a *writer) regular(fd int, name string, h *tar.Header, e *entry, sameMeta bool, baseData sum) (written bool, err error) {
	f, err := os.Open("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil {
		return false, err
	}
	defer f.Close()
	c := &content{size: h.Size, sparse: e.sparse, read: func(b []byte, offset int64) (int, error) {
		a.ahead.reach(name, offset)
		n, err := f.ReadAt(b, offset)
		a.meter.Add(int64(n))
		if errors.Is(err, io.EOF) {
			err = errChanged
		}
		return n, err
	}}
	if c.parts, err = sparsetar.DataParts(f, h.Size); err != nil {
		return false, err
	}
	if sameMeta {
		if e.data, err = c.copy(a.ctx, a.buf, nil); err != nil || e.data == baseData {
			return false, err
		}
	}
	c.parts = sparsetar.Join(c.parts, sparsetar.MaxParts)
	e.data, err = a.content(h, c)
	return true, err
}

// content writes the header and data of a regular file, and returns its checksum.
func (a *writer) content(h *tar.Header, c *content) (sum, error) {
	var out io.Writer = a.tar
	var pad int64
	if sparsetar.DataBytes(c.parts) == h.Size && !c.sparse {
		if err := a.tar.WriteHeader(h); err != nil {
			return sum{}, err
		}
	} else {
		// Package tar cannot write sparse files. Finish its last entry and bypass it.
		if err := a.tar.Flush(); err != nil {
			return sum{}, err
		}
		size, err := sparsetar.WriteHeader(a.zw, h, c.parts, c.sparse)
		if err != nil {
			return sum{}, err
		}
		out = a.zw
		pad = sparsetar.Padding(size)
	}
	data, err := c.copy(a.ctx, a.buf, func(b []byte, _ int64) error {
		n, err := out.Write(b)
		a.result.Bytes += int64(n)
		return err
	})
	if err == nil && pad > 0 {
		_, err = out.Write(zeros[:pad])
	}
	return data, err
}
