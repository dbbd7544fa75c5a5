package store

import (
	"maps"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/store/internal/reject"
)

// Limits on the Events that one writer creates or updates. Each write is an entry in the Raft log.
const (
	eventInterval = time.Second / 10
	eventBurst    = 200
)

// eventRates limits the rate of Events by writer. The zero value is ready to use.
type eventRates struct {
	mu sync.Mutex
	// repaid is the time at which each writer has its whole burst again.
	repaid  map[string]time.Time
	pruneAt time.Time
}

// admit counts one Event, or returns an error if the writer has exceeded its rate.
func (r *eventRates) admit(writer string, now time.Time) error {
	const window = eventBurst * eventInterval
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.repaid == nil {
		r.repaid = make(map[string]time.Time)
	}
	if now.After(r.pruneAt) {
		maps.DeleteFunc(r.repaid, func(_ string, at time.Time) bool { return at.Before(now) })
		r.pruneAt = now.Add(window)
	}
	debt := max(r.repaid[writer].Sub(now), 0) + eventInterval
	if debt > window {
		return reject.Errorf(TooManyRequests, "record fewer Events", "too many Events: the limit for each user is %d a second, after a burst of %d",
			time.Second/eventInterval, eventBurst)
	}
	r.repaid[writer] = now.Add(debt)
	return nil
}
