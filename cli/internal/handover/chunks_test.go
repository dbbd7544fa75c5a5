package handover

import (
	"errors"
	"io"
	"testing"
)

func TestChunkReaderDoesNotReceiveAfterTheEnd(t *testing.T) {
	t.Parallel()
	ends := []error{io.EOF, errors.New("the stream has already ended")}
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
