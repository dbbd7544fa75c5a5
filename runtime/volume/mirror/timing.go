package mirror

import (
	"context"
	"math"
	"time"
)

// The timing of leases.
const (
	// renewInterval is the longest that the primary waits between a grant and its next request.
	renewInterval = 250 * time.Millisecond
	// leaseDuration is how long a lease lasts, from the request. leaseWait is how long its grantor
	// waits, from the grant. The difference allows for clock drift and for freezing the Pods.
	leaseDuration = 2 * time.Second
	leaseWait     = 2200 * time.Millisecond
)

// Forever is the end of the lease of a primary that has no mirror in sync.
const Forever = time.Duration(math.MaxInt64 / 2)

// The timeouts of connections.
const (
	// lostTimeout is how long a mirror may leave a lease request unanswered and stay in sync.
	lostTimeout = time.Second
	// stallTimeout is how long flushes wait for a mirror that answers but makes no progress, or
	// that is still being compared after a reconnect.
	stallTimeout = 5 * time.Second
	// handshakeTimeout is how long each end waits for the other's Hello or welcome.
	handshakeTimeout = 30 * time.Second
	// recordDelay is how long a connection waits for the record that its Hello refers to.
	recordDelay = 2 * time.Second
)

// untilTick returns the time from now until the next multiple of interval. The volumes of a node
// then do their periodic work together, so that an idle node wakes once for all of them.
func untilTick(now, interval time.Duration) time.Duration { return interval - now%interval }

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()

	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
