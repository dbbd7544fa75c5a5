package identity

import (
	"net"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Limits on anonymous callers. At this layer every caller without a node certificate is anonymous.
// That includes users, because their tokens are checked later. Callers with no credentials at all
// can only perform handshakes and send join requests.
const (
	maxHandshakes        = 512 // in flight, in total
	maxHandshakesPerHost = 64  // in flight, per host
	joinsPerSecond       = 2   // per host
	joinBurst            = 10
	maxJoinHosts         = 4096 // hosts tracked by the join limiter
	maxAnonymous         = 4096 // open connections in total
	maxAnonymousPerHost  = 1024 // open connections per host
)

// A connLimiter limits concurrent connections, in total and per host.
type connLimiter struct {
	limit, hostLimit int

	mu    sync.Mutex
	total int
	hosts map[string]int
}

func newConnLimiter(limit, hostLimit int) *connLimiter {
	return &connLimiter{limit: limit, hostLimit: hostLimit, hosts: map[string]int{}}
}

func (g *connLimiter) acquire(host string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.total >= g.limit || g.hosts[host] >= g.hostLimit {
		return false
	}
	g.total++
	g.hosts[host]++
	return true
}

func (g *connLimiter) release(host string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.total--
	g.hosts[host]--
	if g.hosts[host] == 0 {
		delete(g.hosts, host)
	}
}

// A limitedConn releases its connLimiter slot when closed. It wraps the raw connection rather than
// the TLS connection, because net/http needs a *tls.Conn to detect h2.
type limitedConn struct {
	net.Conn
	once    sync.Once
	release func() // nil until a slot is acquired

	// Until the protocol is known, received keeps what was read, for a HandOff. muted suppresses
	// the alert that ends the handshake in this process.
	recording, muted bool
	received         []byte
}

// Close closes the connection. It may be called more than once.
func (c *limitedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		if c.release != nil {
			c.release()
		}
	})
	return err
}

// A joinLimiter rate-limits join attempts per host.
type joinLimiter struct {
	mu    sync.Mutex
	hosts map[string]*rate.Limiter
}

func (b *joinLimiter) allow(host string, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	l, ok := b.hosts[host]
	if !ok {
		if len(b.hosts) >= maxJoinHosts {
			b.evict(now)
		}
		l = rate.NewLimiter(joinsPerSecond, joinBurst)
		b.hosts[host] = l
	}
	return l.AllowN(now, 1)
}

// evict removes idle hosts, or all hosts if none is idle. This bounds memory. At worst, a flood
// from thousands of hosts is throttled less.
func (b *joinLimiter) evict(now time.Time) {
	for host, l := range b.hosts {
		if l.TokensAt(now) >= joinBurst {
			delete(b.hosts, host)
		}
	}
	if len(b.hosts) >= maxJoinHosts {
		clear(b.hosts)
	}
}
