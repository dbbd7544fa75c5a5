package gossip

import (
	"sync"
	"time"
)

// bucket is a token bucket whose rate and burst size are both perSecond.
type bucket struct {
	perSecond float64

	mu     sync.Mutex
	tokens float64
	last   time.Time
}

func newBucket(perSecond float64) *bucket {
	return &bucket{perSecond: perSecond, tokens: perSecond}
}

func (b *bucket) take(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.last.IsZero() && now.After(b.last) {
		b.tokens = min(b.tokens+now.Sub(b.last).Seconds()*b.perSecond, b.perSecond)
	}
	b.last = now
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}
