package mirror

import (
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// grants records when a copy has granted leases. The start of the copy counts as a grant in an
// unknown epoch, because leases are not stored.
type grants struct {
	// generation and epoch are those of the last grant. The epoch is 0 if it is unknown.
	generation uint64
	epoch      uint64

	last    time.Duration // the time of the last grant
	earlier time.Duration // the time of the last grant in any other epoch
}

// add records a grant in the epoch of a record.
func (g *grants) add(record mirrorstate.Record, now time.Duration) {
	if record.Generation != g.generation || record.Epoch != g.epoch {
		g.generation = record.Generation
		g.epoch = record.Epoch
		g.earlier = g.last
	}
	g.last = now
}

// expiry returns the time from which no Pod of another node runs on these leases, for a copy that
// the record has made the primary.
func (g *grants) expiry(record mirrorstate.Record) time.Duration {
	if !record.Formatted { // no Pod has started
		return 0
	}
	if record.Epoch == 1 { // an adopted image, on which no primary has started
		return 0
	}

	if record.Released && g.lastEpochPrecedes(record) {
		// The previous primary has stopped its own Pods, but it may not have outwaited those of its
		// predecessor.
		return g.earlier + leaseWait
	}
	return g.last + leaseWait
}

// lastEpochPrecedes reports whether the last grant is known to belong to the epoch directly before
// that of a record.
func (g *grants) lastEpochPrecedes(record mirrorstate.Record) bool {
	return g.epoch != 0 && record.Generation == g.generation && record.Epoch == g.epoch+1
}
