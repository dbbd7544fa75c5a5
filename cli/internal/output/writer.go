package output

import (
	"context"
	"io"
	"sync"
	"time"
)

// lastWrite is how long a write may still take once the command was cancelled: what
// was on its way is printed, and a reader that stands still holds nobody.
const lastWrite = time.Second

// An outlet is a file that a command prints to. It remembers the first failure, so
// that no verb can end well whose words were lost, and lets go of a write that does
// not end when the command was cancelled.
type outlet struct {
	ctx context.Context //nolint:containedctx // an outlet serves one command
	w   io.Writer

	mu  sync.Mutex // one write at a time
	err error
}

// NewWriter returns a Writer that prints to w for a command that runs under ctx.
func NewWriter(ctx context.Context, w io.Writer) *outlet { return &outlet{ctx: ctx, w: w} }

type written struct {
	n   int
	err error
}

func (o *outlet) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil {
		return 0, o.err
	}
	mine := append([]byte(nil), b...) // one that was let go may go on reading it
	done := make(chan written, 1)
	go func() {
		n, err := o.w.Write(mine)
		done <- written{n, err}
	}()
	select {
	case result := <-done:
		o.err = result.err
		return result.n, result.err
	case <-o.ctx.Done():
	}
	timer := time.NewTimer(lastWrite)
	defer timer.Stop()
	select {
	case result := <-done:
		o.err = result.err
		return result.n, result.err
	case <-timer.C:
		o.err = o.ctx.Err()
		return 0, o.err
	}
}

// Err is why something could not be printed, nil if all was.
func (o *outlet) Err() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}
