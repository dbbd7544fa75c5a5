package shim

import (
	"bytes"
	"errors"
	"io"
	"os"
)

// A cursor reads frames from one file. It skips invalid data, for example data left behind by a
// power failure.
type cursor struct {
	file *os.File
	off  int64  // file offset of buf
	buf  []byte // unread data
	mem  []byte
}

// next returns the next complete frame, or io.EOF if there is none yet.
func (c *cursor) next() (Header, []byte, error) {
	for {
		if err := c.fill(HeaderLen); err != nil {
			return Header{}, nil, err
		}
		h, ok := parseHeader(c.buf)
		if ok {
			end := HeaderLen + h.Len
			if err := c.fill(end); err != nil {
				return Header{}, nil, err
			}
			if err := c.fill(end + HeaderLen); err != nil && !errors.Is(err, io.EOF) {
				return Header{}, nil, err
			}
			if isFrameBoundary(c.buf[end:min(len(c.buf), end+HeaderLen)]) {
				data := c.buf[HeaderLen:end]
				c.drop(end)
				return h, data, nil
			}
		}
		i := bytes.IndexByte(c.buf[1:], magic0)
		if i < 0 {
			i = len(c.buf) - 1
		}
		c.drop(i + 1)
	}
}

// isFrameBoundary reports whether a frame can end just before the given bytes. That is the case if
// they are the start of the next frame, unwritten zeros or the end of the file. Without this check,
// a truncated frame would swallow the start of the next frame.
func isFrameBoundary(after []byte) bool {
	return bytes.HasPrefix(after, magic[:min(len(after), len(magic))]) || bytes.Equal(after, zeroes[:len(after)])
}

var (
	magic  = []byte{magic0, magic1, magic2}
	zeroes [HeaderLen]byte
)

func (c *cursor) drop(n int) {
	c.buf = c.buf[n:]
	c.off += int64(n)
}

// fill reads until buf holds at least n bytes.
func (c *cursor) fill(n int) error {
	if len(c.buf) >= n {
		return nil
	}
	if c.mem == nil {
		c.mem = make([]byte, 2*(HeaderLen+MaxFrame))
	}
	buffered := copy(c.mem, c.buf)
	got, err := c.file.ReadAt(c.mem[buffered:], c.off+int64(buffered))
	c.buf = c.mem[:buffered+got]
	if len(c.buf) >= n {
		return nil
	}
	if err == nil {
		err = io.EOF
	}
	return err
}
