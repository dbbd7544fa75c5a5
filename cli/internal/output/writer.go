package output

import (
	"context"
	"io"
	"sync"
	"time"
)

// writeGrace is how long a write may take after the command is canceled. It allows pending output
// to be printed, but keeps a stalled reader from blocking the exit.
const writeGrace = time.Second

// writer wraps a command's output file. It records the first error, so that the command fails if
// its output was lost. It also abandons a blocked write after the command is canceled.
type writer struct {
	ctx context.Context
	w   io.Writer

	mu  sync.Mutex // serializes writes
	err error
}

// NewWriter returns a Writer that prints to w for a command that runs under ctx.
func NewWriter(ctx context.Context, w io.Writer) *writer { return &writer{ctx: ctx, w: w} }

type writeResult struct {
	n   int
	err error
}

func (w *writer) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return 0, w.err
	}
	buf := append([]byte(nil), b...) // an abandoned write may still be reading the buffer
	done := make(chan writeResult, 1)
	go func() {
		n, err := w.w.Write(buf)
		done <- writeResult{n, err}
	}()
	select {
	case result := <-done:
		w.err = result.err
		return result.n, result.err
	case <-w.ctx.Done():
	}
	timer := time.NewTimer(writeGrace)
	defer timer.Stop()
	select {
	case result := <-done:
		w.err = result.err
		return result.n, result.err
	case <-timer.C:
		w.err = w.ctx.Err()
		return 0, w.err
	}
}

// Err returns the first write error, or nil.
func (w *writer) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}
