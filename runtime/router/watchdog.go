package router

import (
	"context"
	"io"
	"sync"
	"time"
)

// A watchdog cancels an exchange whose backend makes no progress. A timeout of 0 means none.
type watchdog struct {
	cancel                     context.CancelCauseFunc
	sendTimeout, headerTimeout time.Duration

	mu        sync.Mutex
	timer     *time.Timer
	timeout   time.Duration
	dialing   int // dials in progress; they have their own timeout, so they pause this one
	responded bool
}

// await restarts the timeout, unless the response has started.
func (w *watchdog) await(timeout time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.responded {
		w.reset(timeout)
	}
}

// awaitBody restarts the timeout for the response body. From then on, await has no effect.
func (w *watchdog) awaitBody(timeout time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.responded = true
	w.reset(timeout)
}

func (w *watchdog) addDial(delta int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dialing += delta
	w.reset(w.timeout)
}

func (w *watchdog) reset(timeout time.Duration) {
	w.timeout = timeout
	switch run := timeout > 0 && w.dialing == 0; {
	case run && w.timer == nil:
		w.timer = time.AfterFunc(timeout, func() { w.cancel(errBackendTimeout) })
	case run:
		w.timer.Reset(timeout)
	case w.timer != nil:
		w.timer.Stop()
	}
}

// A watchedBody limits the time that each read of a response body may take.
type watchedBody struct {
	io.ReadCloser
	watchdog *watchdog
	timeout  time.Duration
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.watchdog.awaitBody(b.timeout)
	defer b.watchdog.awaitBody(0)
	return b.ReadCloser.Read(p)
}
