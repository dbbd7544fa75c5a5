package dns

import (
	"net/netip"
	"sync"
	"time"
)

// Per-client limits. Queries that exceed a limit are not answered, so that a Pod that floods the
// server does not starve other Pods.
const (
	queryRate            = 20_000 // queries per second, on average
	queryBurst           = 20_000
	maxForwardsPerClient = 64 // concurrent forwarded queries
	maxClients           = 4096
)

type bucket struct {
	tokens  float64
	updated time.Time
	conns   int
}

type rateLimiter struct {
	mu      sync.Mutex
	buckets map[netip.Addr]*bucket
	conns   int
}

func newRateLimiter() *rateLimiter { return &rateLimiter{buckets: map[netip.Addr]*bucket{}} }

// get returns the bucket of addr, creating it if necessary. The caller must hold mu.
func (a *rateLimiter) get(addr netip.Addr, now time.Time) *bucket {
	b := a.buckets[addr]
	if b != nil {
		return b
	}
	for other, otherBucket := range a.buckets { // evict in random order
		if len(a.buckets) < maxClients {
			break
		}
		if otherBucket.conns == 0 { // few clients have connections, so this loop ends quickly
			delete(a.buckets, other)
		}
	}
	b = &bucket{tokens: queryBurst, updated: now}
	a.buckets[addr] = b
	return b
}

// allow takes one token from the bucket of addr and reports whether there was one.
func (a *rateLimiter) allow(addr netip.Addr, now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.get(addr, now)
	b.tokens = min(queryBurst, b.tokens+now.Sub(b.updated).Seconds()*queryRate)
	b.updated = now
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}

func (a *rateLimiter) acquireConn(addr netip.Addr) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	b := a.get(addr, time.Now())
	if a.conns >= maxTCPConns || b.conns >= maxTCPConnsPerClient {
		return false
	}
	a.conns++
	b.conns++
	return true
}

func (a *rateLimiter) releaseConn(addr netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.conns--
	if b := a.buckets[addr]; b != nil {
		b.conns--
	}
}
