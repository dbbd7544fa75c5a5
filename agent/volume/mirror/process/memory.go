package process

import (
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// A process is quiet once it has allocated less than quietBytes in each of quietSamples intervals.
	sampleInterval = 5 * time.Second
	quietBytes     = 2 << 20
	quietSamples   = 2
	// minGarbage is how much must have been allocated for another release to be worth its time.
	minGarbage = 4 << 20
)

// releaseMemory returns unused memory to the kernel whenever the process has become quiet. The runtime
// alone takes minutes for that, and keeps room for twice the heap. It never returns.
func releaseMemory() {
	debug.FreeOSMemory() // the garbage from initializing the agent's packages

	allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	var history allocationHistory
	for range time.Tick(sampleInterval) {
		metrics.Read(allocated)
		if history.add(allocated[0].Value.Uint64()) {
			debug.FreeOSMemory()
		}
	}
}

// An allocationHistory decides when to release memory. Its totals are bytes since the process started.
type allocationHistory struct {
	total      uint64 // at the last sample
	releasedAt uint64 // the total at the last release
	quiet      int    // the number of quiet intervals in a row
}

// add records a sample, and reports whether a release is due.
func (h *allocationHistory) add(total uint64) bool {
	if total-h.total < quietBytes {
		h.quiet++
	} else {
		h.quiet = 0
	}
	h.total = total

	if h.quiet < quietSamples || total-h.releasedAt < minGarbage {
		return false
	}
	h.releasedAt = total
	return true
}
