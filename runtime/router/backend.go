package router

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
)

// A backend is updated in place, so that a change of endpoints does not require recompiling any
// host.
type backend struct {
	server   *Server
	key      string
	state    atomic.Pointer[backendState]
	next     atomic.Uint64 // round-robin position
	resuming chan struct{} // semaphore; see awaitTurn
	// known holds the current endpoints, and also removed endpoints that have requests in progress,
	// because a later update may report those as Down. It is guarded by Server.applyMu.
	known map[netip.AddrPort]*endpoint

	mu       sync.Mutex
	stats    routestats.Backend
	notified time.Time // last call of Config.OnWait
}

// A backendState is immutable.
type backendState struct {
	endpoints []*endpoint
	protocol  route.Protocol
	wakeable  bool
	held      bool
	outside   *Outside
	replaced  chan struct{}
}

func newBackend(s *Server, key string) *backend {
	b := &backend{server: s, key: key, known: map[netip.AddrPort]*endpoint{}, resuming: make(chan struct{}, maxResuming)}
	b.state.Store(&backendState{replaced: make(chan struct{})})
	return b
}

func (b *backend) setState(state *backendState) {
	state.replaced = make(chan struct{})
	close(b.state.Swap(state).replaced)
}

func (b *backend) update(config *Backend) {
	state := &backendState{protocol: config.Protocol, wakeable: config.Wakeable, held: config.Held, outside: config.Outside}
	down := map[netip.AddrPort]bool{}
	listed := map[netip.AddrPort]bool{}
	for _, addr := range config.Down {
		down[addr] = true
	}
	for _, addr := range config.Endpoints {
		if down[addr] || listed[addr] {
			continue
		}
		if !b.server.mayDial(addr.Addr()) {
			b.server.log.Warn("ignoring endpoint with a loopback, link-local or non-unicast address", "backend", b.key, "endpoint", addr)
			continue
		}
		listed[addr] = true
		if b.known[addr] == nil {
			b.known[addr] = newEndpoint(b, addr)
			b.known[addr].outside = config.Outside
		}
		b.known[addr].restore()
		state.endpoints = append(state.endpoints, b.known[addr])
	}
	b.setState(state) // first, so that interrupted requests retry with the new endpoints

	for addr, e := range b.known {
		switch {
		case down[addr]:
			e.abort()
			delete(b.known, addr)
		case !listed[addr] && e.retire():
			delete(b.known, addr)
		}
	}
}

// remove releases the requests that are waiting for an endpoint. Requests that were routed to the
// backend just before can still use its endpoints.
func (b *backend) remove() {
	old := b.state.Load()
	b.setState(&backendState{endpoints: old.endpoints, protocol: old.protocol, outside: old.outside})
	for _, e := range b.known {
		e.retire()
	}
}

func (b *backend) close() {
	b.setState(&backendState{})
	for _, e := range b.known {
		e.abort()
	}
	clear(b.known)
}

// mayDial reports whether the router may connect to an address. It keeps requests away from the
// node's own services and from cloud metadata services.
func (s *Server) mayDial(a netip.Addr) bool {
	a = a.Unmap()
	return a.IsGlobalUnicast() || s.config.AllowLoopback && a.IsLoopback()
}

func (b *backend) begin() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stats.Requests++
	b.stats.Active++
	b.stats.LastUsed = time.Now()
}

func (b *backend) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stats.Active--
	b.stats.LastUsed = time.Now()
}

// pick returns an endpoint that has not been tried, or nil.
func (x *exchange) pick(state *backendState, tried []*endpoint) *endpoint {
	if x.conn != nil {
		if e := x.conn.login.endpoint(x.loginKey()); e != nil && slices.Contains(state.endpoints, e) && !slices.Contains(tried, e) {
			return e
		}
	}
	if a := x.rule.Options.Affinity; a != nil {
		if e := affineEndpoint(x.in, a, state.endpoints); e != nil && !slices.Contains(tried, e) {
			return e
		}
	}
	var fallback *endpoint
	n := uint64(len(state.endpoints))
	first := x.backend.next.Add(1)
	for i := range n {
		e := state.endpoints[(first+i)%n]
		switch {
		case slices.Contains(tried, e):
		case !e.failing():
			x.backend.next.Add(i) // otherwise the endpoint after a failing one gets twice the requests
			return e
		case fallback == nil:
			fallback = e
		}
	}
	return fallback
}

// A waiter tracks a request that is waiting for a Wakeable backend.
type waiter struct {
	backend  *backend
	joined   bool
	deadline time.Time
	backoff  time.Duration
}

// wait blocks until the backend should be tried again.
func (w *waiter) wait(ctx context.Context, state *backendState) error {
	if w.deadline.IsZero() {
		w.deadline = time.Now().Add(wakeTimeout)
	}
	if !time.Now().Before(w.deadline) {
		return errWakeTimeout
	}
	if !w.joined && !w.join() {
		return errTooManyWaiting
	}
	delay := time.Second
	if len(state.endpoints) == 0 {
		w.backend.notify()
	} else { // the Pod has not opened its port yet
		w.backoff = min(w.backoff+5*time.Millisecond, 250*time.Millisecond)
		delay = w.backoff
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-state.replaced:
	case <-time.After(delay):
	}
	return nil
}

func (w *waiter) join() bool {
	b := w.backend
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.server.waiting.Add(1) > maxWaiting || b.stats.Waiting >= maxWaitingPerBackend {
		b.server.waiting.Add(-1)
		return false
	}

	b.stats.Waiting++
	if b.stats.Waiting == 1 {
		b.notified = time.Time{}
	}
	w.joined = true
	return true
}

func (w *waiter) leave() {
	if !w.joined {
		return
	}
	w.joined = false
	b := w.backend
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stats.Waiting--
	b.server.waiting.Add(-1)
}

// notify calls Config.OnWait at most once per second. The call is repeated in case the agent has
// restarted.
func (b *backend) notify() {
	b.mu.Lock()
	due := time.Since(b.notified) >= time.Second
	if due {
		b.notified = time.Now()
	}
	b.mu.Unlock()
	if due && b.server.config.OnWait != nil {
		b.server.config.OnWait(b.key)
	}
}
