package workload

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
)

const (
	// InitialBackoff is the minimum time from the creation of a Pod to the creation of its
	// replacement, if the Pod terminates. It prevents a hot loop when a node rejects each Pod
	// immediately.
	InitialBackoff = 10 * time.Second
	// MaxBackoff is the upper limit of the backoff.
	MaxBackoff = 5 * time.Minute
	// backoffResetAfter is the Pod lifetime that resets the backoff: if a Pod older than this
	// terminates, the count starts over.
	backoffResetAfter = 10 * time.Minute
)

// Backoff counts how often the Pods in one slot (a node or an ordinal) have terminated soon after
// creation, for example because the node keeps rejecting them. The last Pod is kept during the
// backoff so that users can inspect it. The count is not persisted across leader changes.
type Backoff struct {
	pod   string // UID of the last terminated Pod
	Times int
}

// Next records the termination of p and returns how long to keep p, measured from its creation.
// Each Pod is counted only once.
func (b Backoff) Next(p *cache.Pod, now time.Time) (Backoff, time.Duration) {
	if b.pod != p.Uid {
		if now.Sub(p.CreatedAt) > backoffResetAfter {
			b.Times = 0
		}
		b = Backoff{p.Uid, b.Times + 1}
	}
	return b, min(MaxBackoff, InitialBackoff<<min(b.Times-1, 10))
}
