package mirror

import (
	"errors"
	"slices"
	"sync"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

var errDamageServed = errors.New("a write may carry the damage of a block that was read before its repair")

// served records what a device has returned during one epoch. Those reads are not verified, so the
// kernel's cache and the Pods' own buffers may keep the damage of a block after its repair. Only the
// end of the epoch discards both. Its methods may be called concurrently.
type served struct {
	mu    sync.Mutex
	units unitSet
	stale []int64 // the repaired blocks within units, in order
}

// noteRead must be called before the range is read, so that a concurrent repair cannot miss it.
func (s *served) noteRead(off, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.units == nil {
		s.units = unitSet{}
	}
	s.units.add(off, off+n)
}

// noteRepair must be called after the block has been replaced, and before any write can follow.
func (s *served) noteRepair(off int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if _, unread := s.units.firstMissing(off, off+sums.BlockSize); unread {
		return
	}
	if i, listed := slices.BinarySearch(s.stale, off); !listed {
		s.stale = slices.Insert(s.stale, i, off)
	}
}

// hasStale reports whether the device may have returned the damage of any repaired block.
func (s *served) hasStale() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return len(s.stale) > 0
}

// overwritesStale reports whether a change could store the damage of a repaired block again.
func (s *served) overwritesStale(chg change) bool {
	if chg.data == nil {
		return false
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	i, _ := slices.BinarySearch(s.stale, sumStart(chg.off))
	return i < len(s.stale) && s.stale[i] < chg.off+chg.n
}
