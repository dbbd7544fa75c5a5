package archive

import (
	"archive/tar"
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
	"github.com/skein-dev/skein/internal/backup/tartree"
	"github.com/skein-dev/skein/runtime/disk"
)

// Pack archives the files in dir, which must not change meanwhile.
func Pack(ctx context.Context, w io.Writer, dir string, about About) (*Result, error) {
	p, err := newPlan(ctx, dir)
	if err != nil {
		return nil, err
	}
	about.Format = p.format
	about.Base = ""

	root, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(root)
	zw, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	a := &writer{
		ctx: ctx, zw: zw, tar: tar.NewWriter(zw), root: root, plan: p, result: &Result{About: about},
		sums: map[string]fileSum{}, links: map[inode]string{}, buf: make([]byte, 256<<10),
		ahead: newReadAhead(root, p.reads), meter: backupsource.MeterOf(ctx),
	}
	a.meter.Expect(p.bytes)
	err = a.writeAll()
	if err == nil {
		err = a.tar.Close()
	}
	if err := errors.Join(err, zw.Close()); err != nil {
		return nil, err
	}
	return a.result, nil
}

// A fileSum is the checksum of a regular file.
type fileSum struct {
	data   sum
	sparse bool // data is a sparseChecksum
}

type writer struct {
	ctx    context.Context
	zw     io.Writer // the stream under tar, for entries that package tar cannot write
	tar    *tar.Writer
	root   int
	plan   *plan
	result *Result
	sums   map[string]fileSum // by name
	links  map[inode]string   // the first name of each file with hard links
	buf    []byte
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
	for _, name := range a.plan.names {
		if err := a.ctx.Err(); err != nil {
			return err
		}
		if err := a.file(name); err != nil {
			return fmt.Errorf("%s: %w", disk.QuotePath(name), err)
		}
	}
	plain, sparse := a.sumLists()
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

// sumLists returns the checksum lists for all regular files of the volume, by kind of checksum.
func (a *writer) sumLists() (plain, sparse []byte) {
	for _, name := range slices.Sorted(maps.Keys(a.sums)) {
		e := a.sums[name]
		line := nameLine(fmt.Sprintf("%x  ", e.data), dataDir+"/"+name)
		if e.sparse {
			sparse = append(sparse, line...)
		} else {
			plain = append(plain, line...)
		}
	}
	return plain, sparse
}

// file writes one file.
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
	h, err := tartree.HeaderAt(fd, "", &st)
	if errors.Is(err, tartree.ErrSocket) {
		return errChanged // the plan has no sockets
	}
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
	if name != "." {
		a.result.Files++
	}

	key := inode{st.Dev, st.Ino}
	if first, linked := a.links[key]; linked {
		h.Typeflag = tar.TypeLink
		h.Linkname = dataDir + "/" + first
		h.Size = 0
		h.PAXRecords = nil
		a.sums[name] = a.sums[first]
	}
	if h.Typeflag != tar.TypeReg {
		return a.tar.WriteHeader(h)
	}

	if st.Nlink > 1 {
		a.links[key] = name
	}
	sparse := a.plan.sparse[key]
	data, err := a.regular(fd, name, h, sparse)
	a.sums[name] = fileSum{data: data, sparse: sparse}
	return err
}

// errChanged means that a source file was modified while it was being archived.
var errChanged = errors.New("file changed while it was being read")

// regular writes a regular file, and returns its checksum.
func (a *writer) regular(fd int, name string, h *tar.Header, sparse bool) (sum, error) {
	f, err := os.Open("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil {
		return sum{}, err
	}
	defer f.Close()
	c := &content{size: h.Size, sparse: sparse, read: func(b []byte, offset int64) (int, error) {
		a.ahead.reach(name, offset)
		n, err := f.ReadAt(b, offset)
		a.meter.Add(int64(n))
		if errors.Is(err, io.EOF) {
			err = errChanged
		}
		return n, err
	}}
	if c.parts, err = sparsetar.DataParts(f, h.Size); err != nil {
		return sum{}, err
	}
	c.parts = sparsetar.Join(c.parts, sparsetar.MaxParts)
	return a.content(h, c)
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
