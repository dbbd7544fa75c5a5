package api

import (
	"io"
	"net/http"
	"sync"
	"time"
)

// bodyTimeout limits the total time a handler spends waiting for the request body. It allows a 4
// MiB body to arrive at 140 KB/s.
const bodyTimeout = 30 * time.Second

// withBodyTimeout applies bodyTimeout to the request body. It does not limit the response.
func withBodyTimeout(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requestCall(r).upload || r.Body == nil {
			next.ServeHTTP(w, r)
			return
		}
		b := &timedBody{ReadCloser: r.Body, control: http.NewResponseController(w), remaining: bodyTimeout}
		defer b.end()
		r.Body = b
		next.ServeHTTP(w, r)
	})
}

// timedBody is a request body with a time budget. It must not be read concurrently.
type timedBody struct {
	io.ReadCloser
	control   *http.ResponseController
	remaining time.Duration

	mu    sync.Mutex
	ended bool // the handler returned; the connection may be reused
}

// Read fails once the reads have used up the time budget. The deadline is cleared after each read,
// so that a call can continue after its body has arrived.
func (b *timedBody) Read(p []byte) (int, error) {
	start := time.Now()
	b.setDeadline(start.Add(b.remaining))
	n, err := b.ReadCloser.Read(p)
	b.remaining = max(0, b.remaining-time.Since(start))
	if err == nil || err == io.EOF {
		b.setDeadline(time.Time{})
	}
	return n, err
}

func (b *timedBody) setDeadline(deadline time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.ended {
		_ = b.control.SetReadDeadline(deadline) // if unsupported, the connection's timeouts apply
	}
}

// end stops b from setting further deadlines. A proxy may still read the body after the handler has
// returned.
func (b *timedBody) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
}
