package archive

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// checksum computes the checksum of a file from its data, which must be added in ascending order.
type checksum interface {
	add(offset int64, data []byte) error
	finish(size int64) (sum, error)
}

func newChecksum(ctx context.Context, sparse bool) checksum {
	if sparse {
		return sparseChecksum{sparsetar.NewChecksum()}
	}
	return newPlainChecksum(ctx)
}

func newPlainChecksum(ctx context.Context) *plainChecksum {
	return &plainChecksum{ctx: ctx, hash: sha256.New()}
}

var zeros [64 << 10]byte

// plainChecksum matches sha256sum, so it has to hash holes as zeros.
type plainChecksum struct {
	ctx  context.Context
	hash hash.Hash
	next int64
}

func (c *plainChecksum) add(offset int64, data []byte) error {
	for c.next < offset {
		if err := c.ctx.Err(); err != nil {
			return err
		}
		n := min(offset-c.next, int64(len(zeros)))
		c.hash.Write(zeros[:n])
		c.next += n
	}
	c.hash.Write(data)
	c.next += int64(len(data))
	return nil
}

func (c *plainChecksum) finish(size int64) (sum, error) {
	err := c.add(size, nil)
	return sum(c.hash.Sum(nil)), err
}

// sparseChecksum skips the holes.
type sparseChecksum struct{ *sparsetar.Checksum }

func (c sparseChecksum) add(offset int64, data []byte) error {
	c.Add(offset, data)
	return nil
}

func (c sparseChecksum) finish(size int64) (sum, error) { return c.Finish(size), nil }

// content is the data of a regular file, without its holes.
type content struct {
	size     int64
	parts    []sparsetar.Part
	sparse   bool // use a sparseChecksum
	sumBlock int  // if not 0, use a blockChecksum with this block size
	// read fills b with the data at offset. It is called in ascending order.
	read func(b []byte, offset int64) (int, error)
}

// copy passes the data to write, which may be nil, and returns the checksum. It returns
// io.ErrUnexpectedEOF if data is missing.
func (c *content) copy(ctx context.Context, buf []byte, write func(b []byte, offset int64) error) (sum, error) {
	check := newChecksum(ctx, c.sparse)
	if c.sumBlock > 0 {
		check = &blockChecksum{digest: newBlockDigest(), block: make([]byte, c.sumBlock)}
	}
	for _, p := range c.parts {
		for offset, end := p.Offset, p.Offset+p.Length; offset < end; {
			if err := ctx.Err(); err != nil {
				return sum{}, err
			}
			b := buf[:min(end-offset, int64(len(buf)))]
			_, err := c.read(b, offset)
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			if err == nil {
				err = check.add(offset, b)
			}
			if err == nil && write != nil {
				err = write(b, offset)
			}
			if err != nil {
				return sum{}, err
			}
			offset += int64(len(b))
		}
	}
	return check.finish(c.size)
}
