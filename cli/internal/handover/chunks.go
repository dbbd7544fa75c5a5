package handover

import (
	"errors"
	"io"
	"sync/atomic"
)

// A chunkReader reads the chunks of a stream. It remembers why the stream has failed, because its readers
// replace that error with their own.
type chunkReader struct {
	next    func() ([]byte, error)
	pending []byte
	ended   error                 // a stream reports its end only once
	failure atomic.Pointer[error] // an HTTP client may still read after its call has returned
}

func (r *chunkReader) Read(b []byte) (int, error) {
	for len(r.pending) == 0 {
		if r.ended != nil {
			return 0, r.ended
		}

		chunk, err := r.next()
		if errors.Is(err, io.EOF) {
			err = io.EOF // a stream wraps it, but readers compare it with ==
		} else if err != nil {
			r.failure.Store(&err)
		}
		r.pending = chunk
		r.ended = err
	}

	n := copy(b, r.pending)
	r.pending = r.pending[n:]
	return n, nil
}

// errOr returns the stream's error if it has failed, and err otherwise.
func (r *chunkReader) errOr(err error) error {
	if failure := r.failure.Load(); failure != nil {
		return *failure
	}
	return err
}
