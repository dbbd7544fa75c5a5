package tarcopy

import (
	"archive/tar"
	"errors"
	"io"
	"os"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// A Reader reads tar entries, and writes their files without reading the holes.
type Reader struct {
	in     *sparsetar.Reader
	header *tar.Header
	buf    []byte
}

// NewReader is like [sparsetar.NewReader].
func NewReader(r io.Reader) *Reader { return &Reader{in: sparsetar.NewReader(r)} }

// Next advances to the next entry. It returns io.EOF after the last one.
func (r *Reader) Next() (_ *tar.Header, err error) {
	r.header, err = r.in.Next()
	return r.header, err
}

// WriteFile is like the function WriteFile, for the current entry. It must be a regular file.
func (r *Reader) WriteFile(f *os.File) error {
	return errors.Join(r.writeParts(f), f.Chmod(perm(r.header)), f.Close())
}

func (r *Reader) writeParts(f *os.File) error {
	if r.buf == nil {
		r.buf = make([]byte, len(zeroes))
	}
	err := r.in.CopyParts(r.buf, func(b []byte, offset int64) error { return writeUnlessZero(f, b, offset) })
	if err != nil {
		return err
	}
	return f.Truncate(r.header.Size)
}
