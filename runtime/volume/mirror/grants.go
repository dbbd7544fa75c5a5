package mirror

import (
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
)

// grants records when a copy has granted leases. The start of the copy counts as a grant in an
// unknown epoch, because leases are not stored.
type grants struct {
	generation, epoch uint64 // of the last grant
	// last is the time of the last grant, and earlier that of the last one in any other epoch.
	last, earlier time.Duration
}

func (g *grants) add(r mirrorstate.Record, now time.Duration) {
	if r.Generation != g.generation || r.Epoch != g.epoch {
		g.generation = r.Generation
		g.epoch = r.Epoch
		g.earlier = g.last
	}
	g.last = now
}

// expiry returns the time from which no Pod of another node runs on these leases, for a copy that r
// has made the primary.
func (g *grants) expiry(r mirrorstate.Record) time.Duration {
	switch {
	case !r.Formatted: // no Pod has started
		return 0
	case r.Released && r.Generation == g.generation && r.Epoch == g.epoch+1 && g.epoch != 0:
		// The previous primary has stopped its own Pods, but it may not have outwaited those of its
		// predecessor.
		return g.earlier + leaseWait
	}
	return g.last + leaseWait
}
