package gossip

import (
	"log/slog"
	"sync"
	"time"
)

// maxLoadAge is how long a load sample is cached.
const maxLoadAge = 2 * time.Second

// LoadCache caches the host's load to avoid measuring it too often.
type LoadCache struct {
	log     *slog.Logger
	measure func() (Load, error)

	mu   sync.Mutex
	last Load
	at   time.Time
}

// NewLoadCache returns a cache for the results of measure.
func NewLoadCache(measure func() (Load, error), log *slog.Logger) *LoadCache {
	return &LoadCache{log: log, measure: measure}
}

// Load returns a sample that is at most two seconds old.
func (c *LoadCache) Load() Load {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.at) >= maxLoadAge {
		c.at = now
		load, err := c.measure()
		if err != nil {
			c.log.Debug("cannot measure the load", "err", err)
		}
		c.last = load
	}
	return c.last
}
