package backend

import (
	"errors"
	"io"
)

// Chunks is an io.Reader over the bytes carried by a stream of messages.
type Chunks[M interface{ GetChunk() []byte }] struct {
	Stream interface{ Receive() (M, error) }
	Rest   []byte
	Taken  int64
}

func (c *Chunks[M]) Read(b []byte) (int, error) {
	for len(c.Rest) == 0 {
		msg, err := c.Stream.Receive()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF // callers compare with ==
		}
		if err != nil {
			return 0, err
		}
		c.Rest = msg.GetChunk()
	}
	n := copy(b, c.Rest)
	c.Rest, c.Taken = c.Rest[n:], c.Taken+int64(n)
	return n, nil
}
