package router

import (
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

var errBodyGone = errors.New("the request body is no longer available")

// A requestBody streams the client's body to the backend, and buffers the start of the body so that
// the request can be retried. The transport reads it on a separate goroutine, possibly after the
// attempt or the handler has ended.
type requestBody struct {
	x       *exchange
	timeout time.Duration // for each read from the client; 0 means none

	readMu sync.Mutex // held while reading from the client; guards the next three fields
	kept   []byte     // everything read so far, unless dropped is set
	total  int64
	err    error

	dropped atomic.Bool
	end     atomic.Pointer[time.Time] // when the body was read completely

	deadlineMu sync.Mutex // prevents use of the ResponseWriter after the handler has returned
	finished   bool
}

func (b *requestBody) complete() bool { return b.end.Load() != nil }

func (b *requestBody) endTime() time.Time {
	if t := b.end.Load(); t != nil {
		return *t
	}
	return time.Time{}
}

// open returns a reader that starts at the beginning of the body.
func (b *requestBody) open() (io.ReadCloser, error) {
	if b.dropped.Load() {
		return nil, errBodyGone
	}
	return &bodyReader{body: b}, nil
}

// setDeadline sets the deadline for reading from the client. It returns false after interrupt.
func (b *requestBody) setDeadline(timeout time.Duration) bool {
	b.deadlineMu.Lock()
	defer b.deadlineMu.Unlock()
	if b.finished {
		return false
	}
	var t time.Time
	if timeout > 0 {
		t = time.Now().Add(timeout)
	}
	_ = b.x.control.SetReadDeadline(t) // Read reports a closed connection
	return true
}

func (b *requestBody) readAt(p []byte, offset int64) (int, error) {
	b.readMu.Lock()
	defer b.readMu.Unlock()
	switch {
	case offset < b.total && b.dropped.Load():
		return 0, errBodyGone
	case offset < b.total:
		return copy(p, b.kept[offset:]), nil
	case b.err != nil:
		return 0, b.err
	case !b.setDeadline(b.timeout):
		return 0, errBodyGone
	}
	n, err := b.x.in.Body.Read(p)
	b.x.countReceived(n)
	if !b.setDeadline(0) {
		b.err = errBodyGone
		return 0, b.err
	}

	switch limit := b.x.rule.Options.MaxBodyBytes; {
	case limit > 0 && b.total+int64(n) > limit:
		n = 0
		err = errBodyTooLarge
	case errors.Is(err, io.EOF):
		b.end.Store(new(time.Now()))
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errBodyTimeout
	case err != nil:
		err = errBodyInvalid
	}

	b.err = err
	if err != nil && !b.complete() {
		b.x.cancel(err)
	}

	b.total += int64(n)
	if b.total > maxReplayBytes {
		b.dropped.Store(true)
		b.kept = nil
	} else {
		b.kept = append(b.kept, p[:n]...)
	}
	return n, err
}

// finish stops all reads of the body. It is called before the handler returns.
func (b *requestBody) finish() {
	b.interrupt()
	if b.complete() || b.x.in.ProtoMajor != 1 {
		return
	}
	// net/http discards the rest of the body before it closes the connection. If a read is still
	// pending, net/http interrupts it and then discards the body without a deadline. So wait for
	// the read to return, then set a deadline.
	b.readMu.Lock()
	defer b.readMu.Unlock()
	_ = b.x.control.SetReadDeadline(time.Now().Add(lingerTimeout)) // fails only if the connection is closed
}

// A bodyReader reads the body for one attempt.
type bodyReader struct {
	body    *requestBody
	offset  int64
	reading atomic.Bool
	closed  atomic.Bool
}

func (r *bodyReader) Read(p []byte) (int, error) {
	r.reading.Store(true)
	defer r.reading.Store(false)
	if r.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	w := &r.body.x.watchdog
	w.await(0) // a slow client is not the backend's fault
	n, err := r.body.readAt(p, r.offset)
	r.offset += int64(n)
	switch {
	case r.closed.Load():
	case err == nil:
		w.await(w.sendTimeout)
	default:
		w.await(w.headerTimeout)
	}
	return n, err
}

func (r *bodyReader) Close() error {
	r.closed.Store(true)
	// The HTTP/2 transport waits for a pending Read before it reports an error or ends a response,
	// and relies on Close to interrupt that Read. After an interrupted read, the request cannot be
	// retried.
	if r.reading.Load() && !r.body.complete() {
		r.body.dropped.Store(true)
		r.body.interrupt()
	}
	return nil
}

// interrupt ends a pending read without failing the exchange.
func (b *requestBody) interrupt() {
	b.deadlineMu.Lock()
	defer b.deadlineMu.Unlock()
	if !b.finished && !b.complete() {
		_ = b.x.control.SetReadDeadline(time.Unix(1, 0)) // fails only if the connection is closed
	}
	b.finished = true
}
