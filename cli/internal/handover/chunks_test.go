package handover

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestChunkReaderEndsWithAPlainEOF(t *testing.T) {
	t.Parallel()
	ends := []error{fmt.Errorf("final message: %w", io.EOF), errors.New("the stream has already ended")}
	r := &chunkReader{next: func() ([]byte, error) {
		err := ends[0]
		ends = ends[1:]
		return nil, err
	}}

	for range 2 {
		if _, err := io.ReadAll(r); r.errOr(err) != nil {
			t.Errorf("ReadAll() = %v", r.errOr(err))
		}
	}
}
