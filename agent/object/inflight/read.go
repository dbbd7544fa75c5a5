package inflight

import (
	"fmt"
	"io"

	"github.com/skein-dev/skein/agent/object/inputsize"
)

// TooLarge returns the error for a body that exceeds a limit in bytes.
func TooLarge(limit int) error {
	return &inputsize.Error{Problem: fmt.Sprintf("exceeds the limit of %d MiB", limit>>20)}
}

// ReadAll reads a body of up to limit bytes and accounts for its buffer. length is negative if it
// is unknown. The error is ErrBusy, an *inputsize.Error, or that of r.
func (c *Claim) ReadAll(r io.Reader, length int64, limit int) ([]byte, error) {
	if length > int64(limit) {
		return nil, TooLarge(limit)
	}
	var data []byte
	for size := int(max(length+1, 512)); ; size = 2 * len(data) { // one more byte to see the end
		size = min(size, limit+1)
		if err := c.Buffer(size - len(data)); err != nil {
			return nil, err
		}
		data = append(make([]byte, 0, size), data...)
		for len(data) < size {
			n, err := r.Read(data[len(data):size])
			data = data[:len(data)+n]
			if len(data) > limit {
				return nil, TooLarge(limit)
			} else if err == io.EOF {
				return data, nil
			} else if err != nil {
				return nil, err
			}
		}
	}
}
