package sparsetar

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// A Reader reads tar entries. Unlike a tar.Reader, it does not expand the holes of files in the PAX
// sparse format 1.0, so a hole of a terabyte takes no time.
//
// Package tar parses the map of a sparse file but does not expose it. The package reads exactly the
// blocks that it needs. After its Next, the map is therefore the last data that was read, and the
// file's data follows in the underlying stream.
type Reader struct {
	in     recorder
	tar    *tar.Reader
	parts  []Part
	sparse *io.LimitedReader // the rest of the current entry's data, if it is a sparse file
}

// NewReader returns a Reader for r, which must start with an entry. The end-of-archive marker is
// optional.
func NewReader(r io.Reader) *Reader {
	reader := &Reader{in: recorder{from: r}}
	reader.tar = tar.NewReader(&reader.in)
	return reader
}

// Next advances to the next entry. It returns io.EOF after the last one.
func (r *Reader) Next() (*tar.Header, error) {
	if err := r.skipSparse(); err != nil {
		return nil, err
	}

	r.in.headers = r.in.headers[:0]
	r.in.recording = true
	h, err := r.tar.Next()
	r.in.recording = false
	if errors.Is(err, io.EOF) && Padding(r.in.offset) > 0 {
		return nil, io.ErrUnexpectedEOF
	}
	if err != nil {
		return nil, err
	}

	r.parts = nil
	switch h.Typeflag {
	case tar.TypeReg:
		return h, r.startFile(h)
	case tar.TypeDir, tar.TypeLink, tar.TypeSymlink, tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
		return h, nil
	}
	return nil, fmt.Errorf("%.200q: unsupported entry type %q", h.Name, h.Typeflag)
}

func (r *Reader) startFile(h *tar.Header) (err error) {
	if h.PAXRecords["GNU.sparse.major"] != "1" || h.PAXRecords["GNU.sparse.minor"] != "0" {
		r.parts = []Part{{Length: h.Size}}
		return nil
	}

	r.parts, err = parseMap(r.in.headers, h.Size)
	r.sparse = &io.LimitedReader{R: &r.in, N: DataBytes(r.parts)}
	return err
}

// skipSparse skips the rest of a sparse file. Its data bypasses package tar, so a new tar.Reader
// continues at the next header.
func (r *Reader) skipSparse() error {
	if r.sparse == nil {
		return nil
	}

	r.sparse.N += Padding(DataBytes(r.parts))
	if _, err := io.Copy(io.Discard, r.sparse); err != nil {
		return err
	}
	if r.sparse.N != 0 {
		return io.ErrUnexpectedEOF
	}

	r.sparse = nil
	r.tar = tar.NewReader(&r.in)
	return nil
}

// Parts returns the regions of the current entry that have data in the archive, in ascending order.
func (r *Reader) Parts() []Part { return r.parts }

// Read reads the data of the current entry's parts, one after the other.
func (r *Reader) Read(b []byte) (int, error) {
	if r.sparse == nil {
		return r.tar.Read(b)
	}

	n, err := r.sparse.Read(b)
	if errors.Is(err, io.EOF) && r.sparse.N > 0 {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// CopyParts passes the data of the current entry to write, in pieces that it reads into buf.
func (r *Reader) CopyParts(buf []byte, write func(b []byte, offset int64) error) error {
	for _, p := range r.parts {
		end := p.Offset + p.Length
		for offset := p.Offset; offset < end; {
			b := buf[:min(end-offset, int64(len(buf)))]
			if _, err := io.ReadFull(r, b); err != nil {
				return err
			}
			if err := write(b, offset); err != nil {
				return err
			}
			offset += int64(len(b))
		}
	}
	return nil
}

// HeaderSize returns the approximate size of the current entry's headers, in bytes.
func (r *Reader) HeaderSize() int { return len(r.in.headers) }

// A recorder keeps the last bytes that were read while recording was set.
type recorder struct {
	from      io.Reader
	offset    int64
	recording bool
	headers   []byte
}

func (r *recorder) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	r.offset += int64(n)
	if r.recording {
		const keep = MaxHeader + BlockSize
		r.headers = append(r.headers, b[:n]...)
		if len(r.headers) > 2*keep {
			r.headers = append(r.headers[:0], r.headers[len(r.headers)-keep:]...)
		}
	}
	return n, err
}

var errInvalidMap = errors.New("invalid sparse file map")

// parseMap parses the blocks that follow the last header block in headers. They hold the number of
// parts, and the offset and length of each, as lines.
func parseMap(headers []byte, size int64) ([]Part, error) {
	start := len(headers)
	for start >= BlockSize && !isHeader(headers[start-BlockSize:start]) {
		start -= BlockSize
	}
	if start < BlockSize {
		return nil, errInvalidMap
	}

	var numbers []int64
	for field := range strings.FieldsSeq(strings.TrimRight(string(headers[start:]), "\x00")) {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil || n < 0 {
			return nil, errInvalidMap
		}
		numbers = append(numbers, n)
	}
	if len(numbers)%2 != 1 || numbers[0] != int64(len(numbers)/2) {
		return nil, errInvalidMap
	}

	var parts []Part
	for i, end := 1, int64(0); i < len(numbers); i += 2 {
		p := Part{Offset: numbers[i], Length: numbers[i+1]}
		if p.Offset < end || p.Offset > size || p.Length > size-p.Offset {
			return nil, errInvalidMap
		}
		parts = append(parts, p)
		end = p.Offset + p.Length
	}
	return parts, nil
}

func isHeader(block []byte) bool { return string(block[MagicOffset:][:len(Magic)]) == Magic }
