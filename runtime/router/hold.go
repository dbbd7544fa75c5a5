package router

import (
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// heldBackend returns the request's backend or that of its authentication service, if it is Held.
func (x *exchange) heldBackend() *backend {
	if x.backend != nil && x.backend.state.Load().held {
		return x.backend
	}
	if x.rule.auth == nil {
		return nil
	}

	to, err := x.server.findAuthService(x.rule, x.host)
	if err != nil || !to.state.held {
		return nil
	}
	return to.backend
}

// awaitRelease waits while the request needs a Held backend. It then matches the request again, because
// a release may change the rules. It writes the response and returns false if the request cannot continue.
// The timeouts of the rule start only afterward.
func (x *exchange) awaitRelease() bool {
	if b := x.heldBackend(); b != nil {
		if err := x.waitWhileHeld(b); err != nil {
			x.failure = err
			x.Header().Set("Retry-After", "5")
			x.refuse(http.StatusServiceUnavailable)
			return false
		}
	}

	// Apply releases a backend before it stores the rules of the same Update.
	x.server.applyMu.Lock()
	x.counters.active.Add(-1)
	refusal := x.match()
	x.counters.active.Add(1)
	x.server.applyMu.Unlock()

	if refusal != 0 {
		x.refuse(refusal)
	}
	return refusal == 0
}

func (x *exchange) waitWhileHeld(b *backend) error {
	b.addActive(1)
	defer b.addActive(-1)

	w := waiter{backend: b}
	if !w.join() {
		return errTooManyWaiting
	}
	defer w.leave()

	timeout := time.After(time.Until(x.start.Add(wakeTimeout)))
	for state := b.state.Load(); state.held; state = b.state.Load() {
		select {
		case <-state.replaced:
		case <-timeout:
			return errWakeTimeout
		case <-x.in.Context().Done():
			panic(http.ErrAbortHandler)
		}
	}

	x.awaitTurn(b)
	return nil
}

// awaitTurn paces the requests that were held. All at once, they could exhaust the listen backlog or the
// database connections of a program that has just started. A turn ends with the response, or after resumeTurn.
func (x *exchange) awaitTurn(b *backend) {
	select {
	case b.resuming <- struct{}{}:
	case <-x.in.Context().Done():
		panic(http.ErrAbortHandler)
	}

	x.endTurn = sync.OnceFunc(func() { <-b.resuming })
	time.AfterFunc(resumeTurn, x.endTurn)
}

func (b *backend) addActive(delta int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stats.Active += delta
}

// A streamState records whether a request counts in routestats.Backend.Streams. The backend's mu guards
// counted and ended.
type streamState struct {
	timer          *time.Timer
	counted, ended bool
}

// detectStream counts the request as a stream if it may never end. res is nil before the response.
func (x *exchange) detectStream(res *http.Response) {
	var open bool
	switch {
	case res == nil:
		open = route.IsGRPC(x.in.Header.Get("Content-Type"))
	case res.StatusCode == http.StatusSwitchingProtocols, strings.HasPrefix(res.Header.Get("Content-Type"), "text/event-stream"):
		x.countStream()
	default:
		open = res.ContentLength < 0
	}

	if open && x.stream.timer == nil {
		x.stream.timer = time.AfterFunc(streamAfter, x.countStream)
	}
}

func (x *exchange) countStream() {
	x.backend.mu.Lock()
	defer x.backend.mu.Unlock()
	if !x.stream.counted && !x.stream.ended {
		x.stream.counted = true
		x.backend.stats.Streams++
	}
}

func (x *exchange) endStream() {
	if x.stream.timer != nil {
		x.stream.timer.Stop()
	} else if !x.stream.counted { // without a timer, no other goroutine uses the state
		return
	}

	x.backend.mu.Lock()
	defer x.backend.mu.Unlock()
	x.stream.ended = true
	if x.stream.counted {
		x.backend.stats.Streams--
	}
}
