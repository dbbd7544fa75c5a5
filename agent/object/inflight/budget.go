// Package inflight bounds the memory of the requests that an agent is serving.
//
// A request first buffers its body. That never waits, because an unread body uses up the flow
// control window that all calls on an HTTP/2 connection share; the request is refused instead. It
// then reserves the memory for decoding, and waits for it if necessary. Small reservations share a
// pool. A request that does not fit waits for the turn, which one request holds at a time. The
// holder never waits again, so requests that grow cannot deadlock. The turn also spaces out large
// writes, dozens of which at once would delay Raft's heartbeats.
//
// Requests belong to tenants. The turn goes round the tenants, and one tenant can take only two
// thirds of the memory that the others leave.
package inflight

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/skein-dev/skein/agent/object/inputsize"
)

// Sizes in bytes. The holder of the turn needs up to inputsize.MaxMemory in addition.
const (
	bufferPool = 72 << 20
	decodePool = 24 << 20

	// Each request has these allowances outside the pools, so that heartbeats, Leases and reviews are
	// never delayed. The limits on concurrent calls bound their sum.
	freeBuffer = 32 << 10
	freeDecode = 128 << 10
)

// ErrBusy means that a request was refused before it had any effect, and may be repeated.
var ErrBusy = errors.New("too many large requests are in progress; nothing was changed")

// A Budget accounts for the requests of one agent. The zero value is ready to use.
type Budget struct {
	mu      sync.Mutex
	total   usage
	tenants map[string]*tenant // those with open claims
	waiting []*waiter          // oldest first
	turn    *Claim
	clock   uint64
}

type usage struct{ buffered, pooled int }

type tenant struct {
	usage
	name   string
	claims int
	served uint64 // the clock when the tenant appeared or last gave up the turn
	// responding counts the requests that have given up the turn but are still sending their
	// response. The tenant gets no turn meanwhile, so that a client that does not read delays only
	// its own tenant.
	responding int
}

type waiter struct {
	claim   *Claim
	bytes   int
	granted chan struct{}
}

// A Claim is the memory of one request. A nil Claim has no limits.
type Claim struct {
	budget  *Budget
	tenant  *tenant
	limited bool

	// The budget's mutex guards the following fields.
	usage              // the parts of the following two that come from the pools
	received, reserved int
	counted            int // the part of reserved that counts toward the limit
	responding, closed bool
}

// Open returns the claim of a new request. If limited is set, Reserve refuses more than
// inputsize.MaxMemory. The caller must close the claim.
func (b *Budget) Open(name string, limited bool) *Claim {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.tenants[name]
	if t == nil {
		if b.tenants == nil {
			b.tenants = map[string]*tenant{}
		}
		b.clock++
		t = &tenant{name: name, served: b.clock}
		b.tenants[name] = t
	}
	t.claims++
	return &Claim{budget: b, tenant: t, limited: limited}
}

type claimKey struct{}

// With returns a context that carries c.
func With(ctx context.Context, c *Claim) context.Context {
	return context.WithValue(ctx, claimKey{}, c)
}

// From returns the claim that ctx carries, or nil.
func From(ctx context.Context) *Claim {
	c, _ := ctx.Value(claimKey{}).(*Claim)
	return c
}

// fits reports whether a tenant may take more of a pool.
func fits(pool, total, own, more int) bool {
	return more <= 0 || own+more <= (pool-(total-own))*2/3
}

// use sets the amounts that c takes from the pools.
func (c *Claim) use(next usage) {
	for _, sum := range []*usage{&c.budget.total, &c.tenant.usage} {
		sum.buffered += next.buffered - c.buffered
		sum.pooled += next.pooled - c.pooled
	}
	c.usage = next
}

// Buffer accounts for received bytes, or returns ErrBusy. A negative number gives bytes back.
func (c *Claim) Buffer(bytes int) error {
	if c == nil {
		return nil
	}
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	next := max(0, c.received+bytes-freeBuffer)
	if c.closed || !fits(bufferPool, b.total.buffered, c.tenant.buffered, next-c.buffered) {
		return ErrBusy
	}
	c.received += bytes
	c.use(usage{next, c.pooled})
	return nil
}

// Reserve waits until the request may use more memory for its input. It returns an
// *inputsize.Error if the claim is limited and its reservations add up to more than the limit.
func (c *Claim) Reserve(ctx context.Context, bytes int) error {
	if c != nil && c.limited {
		c.budget.mu.Lock()
		c.counted += bytes
		counted := c.counted
		c.budget.mu.Unlock()
		if err := inputsize.CheckMemory(counted); err != nil {
			return err
		}
	}
	return c.Wait(ctx, bytes)
}

// Wait is like Reserve for memory that is no reason to refuse the request, such as that for a
// stored object or for a worst case. It fails only if ctx is done.
func (c *Claim) Wait(ctx context.Context, bytes int) error {
	if c == nil || bytes == 0 {
		return nil
	}
	b := c.budget
	w := &waiter{c, bytes, make(chan struct{})}
	b.mu.Lock()
	if c.closed {
		b.mu.Unlock()
		return context.Canceled
	}
	c.endResponse()
	b.waiting = append(b.waiting, w)
	b.grant()
	b.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = slices.DeleteFunc(b.waiting, func(other *waiter) bool { return other == w })
	return ctx.Err()
}

// grant serves the waiters that fit into the pool, and passes on the turn if it is free.
func (b *Budget) grant() {
	b.waiting = slices.DeleteFunc(b.waiting, func(w *waiter) bool {
		c := w.claim
		if b.turn != c {
			next := max(0, c.reserved+w.bytes-freeDecode)
			if !fits(decodePool, b.total.pooled, c.tenant.pooled, next-c.pooled) {
				return false
			}
			c.use(usage{c.buffered, next})
		}
		c.reserved += w.bytes
		close(w.granted)
		return true
	})
	if b.turn != nil {
		return
	}
	for _, w := range b.waiting {
		if t := w.claim.tenant; t.responding == 0 && (b.turn == nil || t.served < b.turn.tenant.served) {
			b.turn = w.claim
		}
	}
	if c := b.turn; c != nil {
		c.use(usage{c.buffered, 0})
		b.grant()
	}
}

// Large reports whether the request has reserved more than its allowance.
func (c *Claim) Large() bool {
	if c == nil {
		return false
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	return c.reserved > freeDecode
}

// Respond gives up the turn. Call it before writing a response, which the client can delay.
func (c *Claim) Respond() {
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	if c.endTurn() {
		c.responding = true
		c.tenant.responding++
		c.budget.grant()
	}
}

func (c *Claim) endTurn() (held bool) {
	b := c.budget
	if b.turn != c {
		return false
	}
	b.clock++
	b.turn = nil
	c.tenant.served = b.clock
	c.reserved = 0
	return true
}

func (c *Claim) endResponse() {
	if c.responding {
		c.responding = false
		c.tenant.responding--
	}
}

// Close gives back all memory of the request.
func (c *Claim) Close() {
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	c.closed = true
	c.endTurn()
	c.endResponse()
	c.use(usage{})
	b.waiting = slices.DeleteFunc(b.waiting, func(w *waiter) bool { return w.claim == c })
	c.tenant.claims--
	if c.tenant.claims == 0 {
		delete(b.tenants, c.tenant.name)
	}
	b.grant()
}
