package s3bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

const (
	// stallTimeout is how long a request may go without sending or receiving a byte.
	stallTimeout = time.Minute
	// drainTimeout applies between the end of a request body and the response. It is longer because
	// megabytes may still be in socket buffers.
	drainTimeout = 2 * time.Minute
)

// A progressTransport cancels requests that make no progress, and records the outcome of each
// request in the attempt of its context.
type progressTransport struct{ next http.RoundTripper }

func (t progressTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	w := &watchdog{ctx: ctx, cancel: cancel, attempt: attemptOf(ctx)}
	w.timer = time.AfterFunc(stallTimeout, func() { cancel(fmt.Errorf("%w: the S3 server stopped responding", ErrStalled)) })
	req = req.WithContext(ctx)
	if req.Body != nil && req.Body != http.NoBody {
		req.Body = &requestBody{ReadCloser: req.Body, watchdog: w, left: req.ContentLength}
	}
	resp, err := t.next.RoundTrip(req)
	w.endRequest()
	if err != nil {
		err = w.explain(err)
		cancel(nil)
		return nil, err
	}
	w.attempt.responded = true
	w.attempt.retryAfter = retryAfter(resp.Header)
	resp.Body = &responseBody{ReadCloser: resp.Body, watchdog: w}
	return resp, nil
}

// A watchdog cancels one request when its timer fires.
type watchdog struct {
	ctx     context.Context
	cancel  context.CancelCauseFunc
	timer   *time.Timer
	attempt *attempt

	mu        sync.Mutex
	responded bool // set once RoundTrip returns; the request body may still be read
}

func (w *watchdog) extendRequest(d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.responded {
		w.timer.Reset(d)
	}
}

func (w *watchdog) endRequest() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.responded = true
	w.timer.Stop()
}

// explain records that the connection failed. It returns the stall error if the watchdog canceled
// the request, and err otherwise.
func (w *watchdog) explain(err error) error {
	if cause := context.Cause(w.ctx); errors.Is(cause, ErrStalled) {
		err = cause
	}
	w.attempt.connectionErr = err
	return err
}

type requestBody struct {
	io.ReadCloser
	*watchdog
	left int64
}

func (b *requestBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.left -= int64(n)
	if b.left <= 0 {
		b.extendRequest(drainTimeout)
	} else {
		b.extendRequest(stallTimeout)
	}
	return n, err
}

// A responseBody runs the timer only during Read, so that a slow consumer is not a stall.
type responseBody struct {
	io.ReadCloser
	*watchdog
}

func (b *responseBody) Read(p []byte) (int, error) {
	b.timer.Reset(stallTimeout)
	n, err := b.ReadCloser.Read(p)
	b.timer.Stop()
	if err != nil && !errors.Is(err, io.EOF) {
		err = b.explain(err)
	}
	return n, err
}

func (b *responseBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}
