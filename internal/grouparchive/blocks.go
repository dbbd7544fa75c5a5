package grouparchive

import (
	"archive/tar"
	"bytes"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/blocks"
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
// of a member, which were stored through its MemberWriter, to the given Writer.
func WriteBlocks(w blocks.Writer, index Index, archive func(Member, blocks.Writer) error) error {
	if len(index.Others) == 0 {
		return archive(index.Main, w)
	}
	var head bytes.Buffer
	if err := index.write(tar.NewWriter(&head)); err != nil {
		return err
	}
	if err := blocks.Write(w, head.Bytes()); err != nil {
		return err
	}
	for _, m := range index.Others {
		parts := &blockParts{Writer: w, member: m}
		if err := blocks.Write(parts, []byte(rawFrameStart)); err != nil {
			return err
		}
		if err := archive(m, &rawWriter{file: parts}); err != nil {
			return err
		}
		if err := blocks.Write(parts, []byte(rawFrameEnd)); err != nil {
			return err
		}
		if err := parts.flush(); err != nil {
			return err
		}
	}
	return archive(index.Main, w)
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

// A blockParts turns the appended blocks into the parts of a member.
type blockParts struct {
	blocks.Writer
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
		if err := p.Writer.Append(ref.ID, ref.Size); err != nil {
			return err
		}
	}
	padding := make([]byte, -p.size&(tarBlockSize-1))
	p.pending = p.pending[:0]
	p.size = 0
	return blocks.Write(p.Writer, padding)
}
