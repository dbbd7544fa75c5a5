package archive

import (
	"archive/tar"
	"io"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// tarReader is a tar.Reader that can read sparse files without expanding their holes.
//
// Package tar parses the map of a sparse file but does not expose it. The package reads exactly the
// blocks that it needs. After Next, the map is therefore the last data that was read, and the
// file's data follows in the underlying stream.
type tarReader struct {
	*tar.Reader
	raw     io.Reader
	inNext  bool
	headers []byte // the last bytes read by Next
}

func newTarReader(raw io.Reader) *tarReader {
	r := &tarReader{raw: raw}
	r.Reader = tar.NewReader(readerFunc(r.record))
	return r
}

func (r *tarReader) record(b []byte) (int, error) {
	n, err := r.raw.Read(b)
	if r.inNext {
		const keep = sparsetar.MaxHeader + sparsetar.BlockSize
		r.headers = append(r.headers, b[:n]...)
		if len(r.headers) > 2*keep {
			r.headers = append(r.headers[:0], r.headers[len(r.headers)-keep:]...)
		}
	}
	return n, err
}

// Next advances to the next entry.
func (r *tarReader) Next() (*tar.Header, error) {
	r.inNext = true
	r.headers = r.headers[:0]
	defer func() { r.inNext = false }()
	return r.Reader.Next()
}

// regular calls use with the content of the current entry. use must read all of it.
func (r *tarReader) regular(h *tar.Header, use func(*content) error) error {
	comment := h.PAXRecords[sparsetar.CommentRecord]
	c := &content{size: h.Size, sparse: comment == sparsetar.Comment, sumBlock: commentBlockSize(comment)}
	if h.PAXRecords["GNU.sparse.major"] != "1" || h.PAXRecords["GNU.sparse.minor"] != "0" {
		c.parts = []sparsetar.Part{{Length: h.Size}}
		c.read = func(b []byte, _ int64) (int, error) { return io.ReadFull(r.Reader, b) }
		return use(c)
	}
	var err error
	if c.parts, err = parseSparseMap(r.headers, h.Size); err != nil {
		return err
	}
	c.read = func(b []byte, _ int64) (int, error) { return io.ReadFull(r.raw, b) }
	if err := use(c); err != nil {
		return err
	}
	// The data was read directly from the underlying stream, so continue with a new tar.Reader at
	// the next header.
	r.Reader = tar.NewReader(readerFunc(r.record))
	_, err = io.CopyN(io.Discard, r.raw, sparsetar.Padding(sparsetar.DataBytes(c.parts)))
	return err
}

// parseSparseMap parses the blocks that follow the last header block in headers.
func parseSparseMap(headers []byte, size int64) ([]sparsetar.Part, error) {
	invalid := damaged("invalid sparse file map")
	start := len(headers)
	for ; start >= sparsetar.BlockSize && string(headers[start-sparsetar.BlockSize+sparsetar.MagicOffset:][:len(sparsetar.Magic)]) != sparsetar.Magic; start -= sparsetar.BlockSize {
	}
	if start < sparsetar.BlockSize {
		return nil, invalid
	}
	var numbers []int64
	for field := range strings.FieldsSeq(strings.TrimRight(string(headers[start:]), "\x00")) {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil || n < 0 {
			return nil, invalid
		}
		numbers = append(numbers, n)
	}
	if len(numbers)%2 != 1 || numbers[0] != int64(len(numbers)/2) {
		return nil, invalid
	}
	var parts []sparsetar.Part
	for i, end := 1, int64(0); i < len(numbers); i += 2 {
		p := sparsetar.Part{Offset: numbers[i], Length: numbers[i+1]}
		if p.Offset < end || p.Offset > size || p.Length > size-p.Offset {
			return nil, invalid
		}
		parts = append(parts, p)
		end = p.Offset + p.Length
	}
	return parts, nil
}
