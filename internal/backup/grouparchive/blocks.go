package grouparchive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/pathindex"
)

// The archive of a member other than the main one must be zstd data, but compression would make
// every block depend on the previous ones. WriteBlocks therefore writes a frame of raw blocks. See
// RFC 8878, section 3.1.1.
const (
	rawFrameStart = "\x28\xb5\x2f\xfd\x00\x38" // the magic number, no options, and windowSize
	rawFrameEnd   = "\x01\x00\x00"             // an empty last block
	tarBlockSize  = 512
)

// MemberWriter returns the Writer for the uncompressed archive of a member. Blocks can be stored
// through it at any time, but appended only during WriteBlocks.
func MemberWriter(w blocks.Writer, main bool) blocks.Writer {
	if main {
		return w
	}
	return &rawWriter{file: w}
}

// WriteBlocks is like Write, but writes the file as Compress reads it. archive appends the blocks
// of a member, which were stored through its MemberWriter, to the given Writer. That Writer is a
// pathindex.Marker. If archive marks the entries of every member, the file ends with their index.
func WriteBlocks(w blocks.Writer, index Index, archive func(Member, blocks.Writer) error) error {
	file := pathindex.NewWriter(w)
	if err := writeOthers(file, index, archive); err != nil {
		return err
	}

	main := file.AddVolume(index.Main.Name(), false)
	if err := archive(index.Main, main.Marker(main.Locator())); err != nil {
		return err
	}
	return file.Finish()
}

// writeOthers writes everything that precedes the main archive.
func writeOthers(w *pathindex.Writer, index Index, archive func(Member, blocks.Writer) error) error {
	if len(index.Others) == 0 {
		return nil
	}
	var head bytes.Buffer
	if err := index.write(tar.NewWriter(&head)); err != nil {
		return err
	}
	if err := blocks.Write(w, head.Bytes()); err != nil {
		return err
	}
	for _, m := range index.Others {
		volume := w.AddVolume(m.Name(), true)
		parts := &blockParts{Writer: w, data: volume.Locator(), member: m}
		frame := volume.Marker(parts)
		if err := blocks.Write(frame, []byte(rawFrameStart)); err != nil {
			return err
		}
		if err := archive(m, &rawWriter{file: frame}); err != nil {
			return err
		}
		if err := blocks.Write(frame, []byte(rawFrameEnd)); err != nil {
			return err
		}
		if err := parts.flush(); err != nil {
			return err
		}
	}
	return nil
}

// A rawWriter encodes each block as raw zstd blocks.
type rawWriter struct {
	file blocks.Writer
	buf  []byte
}

func (r *rawWriter) Put(data []byte) (blocks.ID, error) {
	r.buf = r.buf[:0]
	for raw := range slices.Chunk(data, windowSize) {
		header := len(raw) << 3
		r.buf = append(append(r.buf, byte(header), byte(header>>8), byte(header>>16)), raw...)
	}
	if len(r.buf) > blocks.MaxSize { // the size of a block grows with that of its file
		return blocks.ID{}, errors.New("only the first claim of a group can have files larger than 1 TiB")
	}
	return r.file.Put(r.buf)
}

func (r *rawWriter) Append(id blocks.ID, size int) error {
	return r.file.Append(id, size+(size+windowSize-1)/windowSize*blockHeaderSize)
}

func (r *rawWriter) Has(ids []blocks.ID) ([]bool, error) { return r.file.Has(ids) }

func (r *rawWriter) Scheme() string { return r.file.Scheme() + "-raw" }

// BeginEntry implements pathindex.Marker.
func (r *rawWriter) BeginEntry(path string) { pathindex.BeginEntry(r.file, path) }

// EndEntries implements pathindex.Marker.
func (r *rawWriter) EndEntries() { pathindex.EndEntries(r.file) }

// Unframe returns the data of the raw zstd blocks in r. WriteBlocks stores the entries of each member
// other than the main one in that form.
func Unframe(r io.Reader) io.Reader { return &rawReader{r: r} }

type rawReader struct {
	r    io.Reader
	left int // of the current block
}

func (r *rawReader) Read(b []byte) (int, error) {
	for r.left == 0 {
		var head [blockHeaderSize]byte
		if _, err := io.ReadFull(r.r, head[:]); err != nil {
			return 0, err
		}
		bits := int(head[0]) | int(head[1])<<8 | int(head[2])<<16
		if bits&7 != 0 {
			return 0, fmt.Errorf("%w: a block is not a raw zstd block", ErrDamaged)
		}
		r.left = bits >> 3
	}

	n, err := r.r.Read(b[:min(len(b), r.left)])
	r.left -= n
	if r.left > 0 {
		err = truncated(err)
	}
	return n, err
}

// A blockParts turns the appended blocks into the parts of a member.
type blockParts struct {
	blocks.Writer
	data    blocks.Writer // for the member's own blocks; it appends to the same file
	member  Member
	parts   int
	pending []blocks.Ref
	size    int
}

func (p *blockParts) Append(id blocks.ID, size int) error {
	if p.size+size > partSize {
		if err := p.flush(); err != nil {
			return err
		}
	}
	p.pending = append(p.pending, blocks.Ref{ID: id, Size: size})
	p.size += size
	return nil
}

func (p *blockParts) flush() error {
	p.parts++
	var header bytes.Buffer
	// The time is constant, so that the next backup can reuse the header.
	if err := tar.NewWriter(&header).WriteHeader(entryHeader(partName(p.member, p.parts), p.size, time.Unix(0, 0))); err != nil {
		return err
	}
	if err := blocks.Write(p.Writer, header.Bytes()); err != nil {
		return err
	}
	for _, ref := range p.pending {
		if err := p.data.Append(ref.ID, ref.Size); err != nil {
			return err
		}
	}
	padding := make([]byte, -p.size&(tarBlockSize-1))
	p.pending = p.pending[:0]
	p.size = 0
	return blocks.Write(p.Writer, padding)
}
