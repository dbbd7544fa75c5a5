package tarcopy

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
)

const (
	tarBlock = 512
	// maxHeaders bounds the headers of one entry. Package tar allows 1 MiB each for the PAX records
	// and the sparse map.
	maxHeaders = 4 << 20
)

// A region is a part of a file whose data is in the archive.
type region struct{ offset, length int64 }

// A Reader reads tar entries. Unlike a tar.Reader, it does not expand the holes of sparse files, so
// a hole of a terabyte takes no time. It supports only the PAX sparse format 1.0.
type Reader struct {
	in      io.Reader
	headers bytes.Buffer // of the current entry
	header  *tar.Header
	regions []region
	data    io.LimitedReader // the rest of the current entry, with its padding
	buf     []byte
}

// NewReader returns a Reader for r, which must start with an entry. The end-of-archive marker is
// optional.
func NewReader(r io.Reader) *Reader { return &Reader{in: r, data: io.LimitedReader{R: r}} }

// Next advances to the next entry. It returns io.EOF after the last one.
func (r *Reader) Next() (*tar.Header, error) {
	if _, err := io.Copy(io.Discard, &r.data); err != nil {
		return nil, err
	}
	if r.data.N > 0 {
		return nil, io.ErrUnexpectedEOF
	}

	// A tar.Reader consumes exactly the headers and the sparse map, so the data follows in r.in.
	r.headers.Reset()
	h, err := tar.NewReader(io.TeeReader(io.LimitReader(r.in, maxHeaders), &r.headers)).Next()
	if err != nil {
		return nil, err
	}
	r.header = h
	if r.regions, err = regionsOf(h, r.headers.Bytes()); err != nil {
		return nil, err
	}

	var stored int64
	for _, region := range r.regions {
		stored += region.length
	}
	r.data.N = stored + -stored&(tarBlock-1)
	return h, nil
}

// regionsOf returns the regions of an entry. headers are the blocks that h was parsed from.
func regionsOf(h *tar.Header, headers []byte) ([]region, error) {
	switch h.Typeflag {
	case tar.TypeReg:
	case tar.TypeDir, tar.TypeLink, tar.TypeSymlink, tar.TypeFifo, tar.TypeChar, tar.TypeBlock:
		return nil, nil
	default:
		return nil, tar.ErrHeader
	}

	switch version := h.PAXRecords["GNU.sparse.major"] + "." + h.PAXRecords["GNU.sparse.minor"]; {
	case version == "1.0":
		return parseSparseMap(headers, h.Size)
	case version != "." || h.PAXRecords["GNU.sparse.map"] != "":
		return nil, tar.ErrHeader
	}
	return []region{{length: h.Size}}, nil
}

// parseSparseMap parses the blocks that follow a PAX header, its records and the file's header. They
// hold the number of regions, and the offset and length of each, as lines.
func parseSparseMap(headers []byte, size int64) ([]region, error) {
	if len(headers) < tarBlock {
		return nil, tar.ErrHeader
	}
	sizeField := strings.Trim(string(headers[124:136]), " \x00")
	records, err := strconv.ParseUint(sizeField, 8, 24)
	start := tarBlock + (int(records)+tarBlock-1)/tarBlock*tarBlock + tarBlock
	if err != nil || start > len(headers) {
		return nil, tar.ErrHeader
	}

	text := string(headers[start:])
	valid := true
	next := func(lowest, highest int64) int64 {
		var line string
		line, text, _ = strings.Cut(text, "\n")
		n, err := strconv.ParseInt(line, 10, 64)
		valid = valid && err == nil && lowest <= n && n <= highest
		return n
	}

	var (
		regions []region
		end     int64
	)
	for n := next(0, int64(len(text))); n > 0 && valid; n-- {
		offset := next(end, size)
		length := next(0, size-offset)
		regions = append(regions, region{offset: offset, length: length})
		end = offset + length
	}
	if !valid {
		return nil, tar.ErrHeader
	}
	return regions, nil
}

// WriteFile is like the function WriteFile, for the current entry. It must be a regular file.
func (r *Reader) WriteFile(f *os.File) error {
	return errors.Join(r.writeRegions(f), f.Chmod(perm(r.header)), f.Close())
}

func (r *Reader) writeRegions(f *os.File) error {
	for _, region := range r.regions {
		if err := r.writeRegion(f, region); err != nil {
			return err
		}
	}
	return f.Truncate(r.header.Size)
}

func (r *Reader) writeRegion(f *os.File, at region) error {
	if r.buf == nil {
		r.buf = make([]byte, len(zeroes))
	}
	end, err := writeAt(f, at.offset, io.LimitReader(&r.data, at.length), r.buf)
	if err == nil && end < at.offset+at.length {
		return io.ErrUnexpectedEOF
	}
	return err
}
