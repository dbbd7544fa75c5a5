package archive

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/pathindex"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Write appends the archive to w, which must accept the blocks of the Builder's store. files is the
// result of the Capture that the Builder has received.
func (b *Builder) Write(w blocks.Writer, about About, files iter.Seq[replication.File]) (*Result, error) {
	if err := b.endFile(); err != nil {
		return nil, err
	}

	for f := range files {
		if f.Mode&unix.S_IFMT != unix.S_IFREG || f.Link != "" {
			continue
		}

		stored := b.files[f.Path]
		for i := range f.Blocks() {
			if _, ok := f.BlockSum(i); !ok {
				stored.ids[i] = blocks.ID{}
			}
		}
		if !stored.plain {
			stored.sum = digestOf(&f)
		}
		if stored.described != b.headerKey(&f, stored) {
			stored.header = blocks.Ref{}
		}
	}

	return writeBlocks(b.ctx, w, about, func(yield func(*replication.File, *storedFile) bool) {
		var f replication.File // allocated once
		for f = range files {
			if !yield(&f, b.files[cmp.Or(f.Link, f.Path)]) {
				return
			}
		}
	})
}

// A fileSeq yields the files of an archive, with the content of regular files and their hard links.
// Both are valid until the next file.
type fileSeq = iter.Seq2[*replication.File, *storedFile]

// writeBlocks appends an archive to w.
func writeBlocks(ctx context.Context, w blocks.Writer, about About, files fileSeq) (*Result, error) {
	about.Format = CompatibleFormat
	for f, stored := range files {
		if f.Mode&unix.S_IFMT == unix.S_IFREG && !stored.plain {
			about.Format = blockFormat
			break
		}
		if len(f.Path) >= unix.PathMax {
			about.Format = format
		}
	}

	a := &blockArchive{w: w, result: &Result{About: about}}
	body, err := json.MarshalIndent(about, "", "  ")
	if err != nil {
		return nil, err
	}
	if err := a.writeMeta(aboutFile, slices.Values([][]byte{body, {'\n'}})); err != nil {
		return nil, err
	}

	for f, stored := range files {
		pathindex.BeginEntry(w, f.Path)
		if err := cmp.Or(ctx.Err(), a.file(f, stored)); err != nil {
			return nil, fmt.Errorf("%s: %w", disk.QuotePath(f.Path), err)
		}
	}
	pathindex.EndEntries(w)
	return a.result, a.finish(files)
}

// sumLines yields the list of one kind of checksums, and then last. A line is valid until the next.
func sumLines(files fileSeq, plain bool, last []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var line []byte
		for f, stored := range files {
			if f.Mode&unix.S_IFMT != unix.S_IFREG || stored.plain != plain {
				continue
			}
			line = appendSumLine(line[:0], &stored.sum, f.Path)
			if !yield(line) {
				return
			}
		}
		if len(last) > 0 {
			yield(last)
		}
	}
}

// appendSumLine appends the nameLine of a file. It allocates nothing for ordinary names.
func appendSumLine(b []byte, checksum *sum, path string) []byte {
	escaped := escapes.Replace(path)
	if escaped != path {
		b = append(b, '\\')
	}
	b = hex.AppendEncode(b, checksum[:])
	b = append(b, "  "+dataDir+"/"...)
	b = append(b, escaped...)
	return append(b, '\n')
}

func digestOf(f *replication.File) sum {
	d := newBlockDigest()
	for i := range f.Blocks() {
		if block, ok := f.BlockSum(i); ok {
			d.add(int64(i)*f.BlockSize(), block)
		}
	}
	return d.finish(f.Size)
}

// A blockArchive appends the entries of an archive.
type blockArchive struct {
	w       blocks.Writer
	result  *Result
	headers headerEncoder
}

func (a *blockArchive) finish(files fileSeq) error {
	var last []byte
	if a.result.Format == blockFormat {
		lines := sumLines(files, false, nil)
		if err := a.writeMeta(blockSumsFile, lines); err != nil {
			return err
		}

		hash := sha256.New()
		for line := range lines {
			hash.Write(line)
		}
		last = fmt.Appendf(nil, "%x  %s\n", hash.Sum(nil), blockSumsFile)
	}

	if err := a.writeMeta(sumsFile, sumLines(files, true, last)); err != nil {
		return err
	}
	return blocks.Write(a.w, zeros[:2*sparsetar.BlockSize])
}

// linesPerBlock is the average number of lines in a block of a list.
const linesPerBlock = 128

// writeMeta writes one of the archive's own files. The content of a line decides whether it ends a
// block, so that adding a line to a list changes only one block.
// lines is used twice, so that a list is never in memory as a whole.
func (a *blockArchive) writeMeta(name string, lines iter.Seq[[]byte]) error {
	size := 0
	for line := range lines {
		size += len(line)
	}
	if err := a.writeHeader(metaHeader(name, size, a.result.Moment)); err != nil {
		return err
	}

	var block []byte
	for line := range lines {
		block = append(block, line...)
		if xxh3.Hash(line)%linesPerBlock != 0 {
			continue
		}
		if err := blocks.Write(a.w, block); err != nil {
			return err
		}
		block = block[:0]
	}
	return blocks.Write(a.w, append(block, zeros[:sparsetar.Padding(int64(size))]...))
}

func (a *blockArchive) writeHeader(h *tar.Header) error {
	header, err := a.headers.encode(h)
	if err != nil {
		return err
	}
	return blocks.Write(a.w, header)
}

// file writes one entry. stored is used only for a regular file.
func (a *blockArchive) file(f *replication.File, stored *storedFile) error {
	if f.Path != "" {
		a.result.Files++
	}
	if f.Mode&unix.S_IFMT != unix.S_IFREG || f.Link != "" {
		return a.writeHeader(fileHeader(f))
	}
	parts := sparsetar.BlockParts(f.Size, f.BlockSize(), stored.hasData)
	a.result.Bytes += sparsetar.DataBytes(parts)
	if err := a.writeFileHeader(f, stored, parts); err != nil {
		return err
	}
	for _, p := range parts {
		for offset := p.Offset; offset < p.Offset+p.Length; offset += f.BlockSize() {
			if err := a.appendBlock(f, stored, offset); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *blockArchive) writeFileHeader(f *replication.File, stored *storedFile, parts []sparsetar.Part) error {
	hasHoles := sparsetar.DataBytes(parts) != f.Size
	if !hasHoles && stored.header.Size > 0 {
		return a.w.Append(stored.header.ID, stored.header.Size)
	}

	h := regularHeader(f, stored)
	if !hasHoles {
		return a.writeHeader(h)
	}
	var header bytes.Buffer
	if _, err := sparsetar.WriteHeader(&header, h, parts, false); err != nil {
		return err
	}
	return blocks.Write(a.w, header.Bytes())
}

func (a *blockArchive) appendBlock(f *replication.File, stored *storedFile, offset int64) error {
	i := int(offset / f.BlockSize())
	size := min(f.BlockSize(), f.Size-offset)
	if !stored.hasData(i) { // a hole that sparsetar.Join has filled
		return blocks.Write(a.w, make([]byte, size))
	}
	return a.w.Append(stored.ids[i], int(size+sparsetar.Padding(size)))
}

var entryTypes = map[uint32]byte{
	unix.S_IFREG: tar.TypeReg, unix.S_IFDIR: tar.TypeDir, unix.S_IFLNK: tar.TypeSymlink,
	unix.S_IFIFO: tar.TypeFifo, unix.S_IFCHR: tar.TypeChar, unix.S_IFBLK: tar.TypeBlock,
}

func fileHeader(f *replication.File) *tar.Header {
	h := &tar.Header{
		Name: dataDir + "/" + f.Path, Typeflag: entryTypes[f.Mode&unix.S_IFMT], Linkname: f.Target, Size: f.Size,
		Mode: int64(f.Mode & 0o7777), Uid: int(f.UID), Gid: int(f.GID), ModTime: f.ModTime,
		Devmajor: int64(unix.Major(f.Device)), Devminor: int64(unix.Minor(f.Device)),
		PAXRecords: attributeRecords(f.Attrs), Format: tar.FormatPAX,
	}
	if h.Typeflag == tar.TypeDir && f.Path != "" {
		h.Name += "/"
	}
	if f.Link != "" {
		h.Typeflag = tar.TypeLink
		h.Linkname = dataDir + "/" + f.Link
		h.Size = 0
		h.PAXRecords = nil
	}
	return h
}

// regularHeader is like fileHeader, but also names the kind of the file's checksum.
func regularHeader(f *replication.File, stored *storedFile) *tar.Header {
	h := fileHeader(f)
	if !stored.plain {
		h.PAXRecords[sparsetar.CommentRecord] = blockComment + strconv.FormatInt(f.BlockSize(), 10)
	}
	return h
}

// A headerEncoder encodes tar headers. The zero value is ready to use.
type headerEncoder struct {
	out bytes.Buffer
	tar tar.Writer
}

// encode returns a result that is valid until the next call.
func (e *headerEncoder) encode(h *tar.Header) ([]byte, error) {
	e.out.Reset()
	e.tar = *tar.NewWriter(&e.out)
	err := e.tar.WriteHeader(h)
	return e.out.Bytes(), err
}
