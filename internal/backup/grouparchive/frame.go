package grouparchive

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
)

// Sizes and values from RFC 8878, section 3.1.1.
const (
	blockHeaderSize = 3
	checksumSize    = 4
	blockTypeRLE    = 1
)

// A frameReader returns the bytes of one zstd frame, still compressed, and consumes nothing after
// the frame. The zstd decoder cannot be used for this, because it continues with the next frame.
type frameReader struct {
	in      *bufio.Reader
	started bool // the frame header has been parsed
	last    bool // the current block is the last one
	trailer int  // bytes after the last block
	left    int  // unread bytes of the current header or block
}

func (f *frameReader) Read(b []byte) (int, error) {
	if f.left == 0 {
		if f.last {
			return 0, io.EOF
		}
		if err := f.advance(); err != nil {
			return 0, truncated(err)
		}
	}
	n, err := f.in.Read(b[:min(len(b), f.left)])
	f.left -= n
	return n, truncated(err)
}

// advance determines the length of the frame header or of the next block.
func (f *frameReader) advance() error {
	if !f.started {
		head, err := f.in.Peek(zstd.HeaderMaxSize) // safe: more data always follows a frame header
		if err != nil {
			return err
		}
		var h zstd.Header
		if err := h.Decode(head); err != nil || h.Skippable {
			return fmt.Errorf("%w: invalid zstd frame header", ErrDamaged)
		}
		f.started = true
		f.left = h.HeaderSize
		if h.HasCheckSum {
			f.trailer = checksumSize
		}
		return nil
	}
	head, err := f.in.Peek(blockHeaderSize)
	if err != nil {
		return err
	}
	bits := int(head[0]) | int(head[1])<<8 | int(head[2])<<16
	size := bits >> 3
	if bits>>1&3 == blockTypeRLE {
		size = 1
	}
	f.left = blockHeaderSize + size
	f.last = bits&1 == 1
	if f.last {
		f.left += f.trailer
	}
	return nil
}

func truncated(err error) error {
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: the file is truncated", ErrDamaged)
	}
	return err
}
