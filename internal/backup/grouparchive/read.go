package grouparchive

import (
	"archive/tar"
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/zstd"
)

const (
	// HeadSize is the maximum number of bytes that Describe reads.
	HeadSize = 1 << 20
	// windowSize is the zstd window of the frames that this package writes.
	windowSize = 128 << 10
	// maxWindow limits the memory that a file can make Describe allocate.
	maxWindow = 64 << 20
)

// ErrUnknown is returned for a file that starts with neither group.json nor volume.json.
var ErrUnknown = errors.New("not a volume backup")

// Describe reads the index from the start of a file. For the archive of a single volume it returns
// an index with format 0 and no other members.
func Describe(r io.Reader) (*Index, error) {
	first, err := openFirstEntry(r)
	if err != nil {
		return nil, err
	}
	defer first.close()

	index := &Index{}
	switch first.name {
	case volumeFile:
		if first.content.Decode(&index.Main) != nil {
			return nil, ErrUnknown
		}
		return index, nil
	case indexFile:
		if err := first.content.Decode(index); err != nil || index.Format < 1 {
			return nil, fmt.Errorf("%w: %s is invalid", ErrDamaged, indexFile)
		}
		if err := index.validate(); err != nil {
			return nil, err
		}
		return index, nil
	}
	return nil, ErrUnknown
}

// A Claim is what the archive of one volume records about its claim.
type Claim struct {
	Member

	Class    string          `json:"class"`
	Manifest json.RawMessage `json:"manifest"` // older builds did not write it
}

// DescribeClaim is like Describe, but only for the archive of a single volume.
func DescribeClaim(r io.Reader) (Claim, error) {
	first, err := openFirstEntry(r)
	if err != nil {
		return Claim{}, err
	}
	defer first.close()

	var claim Claim
	if first.name != volumeFile || first.content.Decode(&claim) != nil {
		return Claim{}, ErrUnknown
	}
	return claim, nil
}

// A firstEntry is the JSON document with which a file starts.
type firstEntry struct {
	name    string
	content *json.Decoder
	close   func()
}

func openFirstEntry(r io.Reader) (firstEntry, error) {
	plain, err := zstd.NewReader(io.LimitReader(r, HeadSize), zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
	if err != nil {
		return firstEntry{}, err
	}

	entries := tar.NewReader(plain)
	header, err := entries.Next()
	if err != nil || header.Size > HeadSize {
		plain.Close()
		return firstEntry{}, ErrUnknown
	}
	return firstEntry{name: header.Name, content: json.NewDecoder(entries), close: plain.Close}, nil
}

// A Reader reads the archives of a file in file order.
type Reader struct {
	Index

	in     *bufio.Reader
	frames int       // frames before the main archive that have not been opened
	frame  io.Reader // the rest of the frame that was opened last
}

// NewReader reads the index of a file. A file that is not a group archive is passed through as the
// main archive, so that any error is reported by the code that unpacks it. The Reader's index is
// empty if the file is not recognized at all.
func NewReader(r io.Reader) (*Reader, error) {
	source := &stickyReader{r: r}
	var head bytes.Buffer
	index, err := Describe(io.TeeReader(source, &head))
	switch {
	case source.failure() != nil:
		return nil, source.failure()
	case errors.Is(err, ErrUnknown):
		index = &Index{}
	case err != nil:
		return nil, err
	}
	out := &Reader{Index: *index, in: bufio.NewReader(io.MultiReader(&head, source))}
	if index.Format > 0 {
		out.frames = 1 + len(index.Others)
	}
	return out, nil
}

// File returns the whole file. It must not be combined with Open.
func (r *Reader) File() io.Reader { return r.in }

// Open returns the archive of a member and invalidates the archive that it returned before. Members
// may be skipped, but must be opened in file order.
func (r *Reader) Open(m Member) (io.Reader, error) {
	after := 0 // the number of frames that are left once m's frame has been opened
	i := slices.IndexFunc(r.Others, func(o Member) bool { return o.Claim == m.Claim })
	if i >= 0 {
		after = len(r.Others) - 1 - i
		if r.frames <= after {
			return nil, fmt.Errorf("the archive of %s is opened out of order", m.Claim)
		}
	}
	for r.frames > after {
		if err := r.skipFrame(); err != nil {
			return nil, err
		}
		r.frame = &frameReader{in: r.in}
		r.frames--
	}
	if i < 0 {
		return r.in, r.skipFrame()
	}
	// With a concurrency of 1 the decoder starts no goroutine and need not be closed.
	frame := &stickyReader{r: r.frame}
	plain, err := zstd.NewReader(frame, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	if err != nil {
		return nil, err
	}
	return &partReader{frame: frame, tar: tar.NewReader(plain), member: m}, nil
}

func (r *Reader) skipFrame() error {
	if r.frame == nil {
		return nil
	}
	_, err := io.Copy(io.Discard, r.frame)
	return err
}

// A partReader joins the parts of one archive.
type partReader struct {
	frame  *stickyReader
	tar    *tar.Reader
	member Member
	parts  int
}

func (p *partReader) Read(b []byte) (int, error) {
	for {
		n, err := p.tar.Read(b)
		if n > 0 || err == nil {
			return n, nil // the tar reader repeats the error on the next call
		}
		if !errors.Is(err, io.EOF) {
			return 0, p.wrap(err)
		}
		h, err := p.tar.Next()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF
		}
		if err != nil {
			return 0, p.wrap(err)
		}

		p.parts++
		if h.Name != partName(p.member, p.parts) {
			return 0, p.wrap(fmt.Errorf("unexpected entry %.300q", h.Name))
		}
	}
}

// wrap returns the underlying error if reading the file failed. Otherwise it reports err as
// ErrDamaged.
func (p *partReader) wrap(err error) error {
	if failure := p.frame.failure(); failure != nil {
		return failure
	}
	return fmt.Errorf("%w: archive of %s: %w", ErrDamaged, p.member.Claim, err)
}

// A stickyReader remembers its first error, and does not read again after it.
type stickyReader struct {
	r   io.Reader
	err error
}

func (s *stickyReader) Read(b []byte) (n int, err error) {
	if s.err == nil {
		n, s.err = s.r.Read(b)
	}
	return n, s.err
}

func (s *stickyReader) failure() error {
	if errors.Is(s.err, io.EOF) {
		return nil
	}
	return s.err
}
