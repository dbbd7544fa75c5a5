package backend

import (
	"errors"
	"io"
)

// Chunks is an io.Reader over the bytes carried by a stream of messages.
type Chunks[M interface{ GetChunk() []byte }] struct {
	Stream    interface{ Receive() (M, error) }
	Pending   []byte
	BytesRead int64
}

func (c *Chunks[M]) Read(b []byte) (int, error) {
	for len(c.Pending) == 0 {
		msg, err := c.Stream.Receive()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF // callers compare with ==
		}
		if err != nil {
			return 0, err
		}
		c.Pending = msg.GetChunk()
	}
	n := copy(b, c.Pending)
	c.Pending = c.Pending[n:]
	c.BytesRead += int64(n)
	return n, nil
}
