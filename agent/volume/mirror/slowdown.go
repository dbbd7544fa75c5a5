package mirror

import (
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Writes count as slowed down if they waited for half of the time in minSlowIntervals of the last
// slowdownIntervals. One long wait, as for a mirror that is then dropped, is not enough.
const (
	slowdownInterval  = 10 * time.Second
	slowdownIntervals = 6
	minSlowIntervals  = 4
)

type sample struct {
	at     time.Time
	status mirrorstate.Status
}

// samples are the counters of a primary during the last minute of its epoch, oldest first.
type samples []sample

// recordSamples returns the samples of the primaries among copies, by volume ID.
func recordSamples(previous map[string]samples, copies map[string]mirrorstate.Status, now time.Time) map[string]samples {
	current := map[string]samples{}
	for id, status := range copies {
		if status.Epoch != 0 {
			current[id] = previous[id].with(sample{at: now, status: status})
		}
	}
	return current
}

// with adds a sample if one is due.
func (s samples) with(next sample) samples {
	if len(s) == 0 || s[0].status.Epoch != next.status.Epoch {
		return samples{next}
	}
	if next.at.Sub(s[len(s)-1].at) < slowdownInterval {
		return s
	}
	return append(s[max(0, len(s)-slowdownIntervals):], next)
}

// slowdown returns the effect of the mirror that has delayed writes most, or the zero value if none
// has limited them.
func (s samples) slowdown() (worst storage.MirrorSlowdown) {
	if len(s) <= slowdownIntervals {
		return worst
	}

	newest := s[len(s)-1].status
	for _, mirror := range newest.Mirrors {
		found := s.slowdownBy(mirror.Node, func(status mirrorstate.Status) time.Duration { return delayBy(status, mirror.Node) })
		if found.Percent > worst.Percent {
			worst = found
		}
	}
	return worst
}

func delayBy(status mirrorstate.Status, node string) time.Duration {
	for _, mirror := range status.Mirrors {
		if mirror.Node == node {
			return mirror.Delay
		}
	}
	return 0
}

// slowdownBy evaluates one counter of waiting time.
func (s samples) slowdownBy(node string, counter func(mirrorstate.Status) time.Duration) storage.MirrorSlowdown {
	var waited time.Duration
	var slowIntervals int
	for i := 1; i < len(s); i++ {
		elapsed := s[i].at.Sub(s[i-1].at)
		delay := counter(s[i].status) - counter(s[i-1].status)
		delay = min(max(delay, 0), elapsed) // waits can overlap, and a replaced mirror starts at zero
		waited += delay
		if 2*delay >= elapsed {
			slowIntervals++
		}
	}
	if slowIntervals < minSlowIntervals {
		return storage.MirrorSlowdown{}
	}

	first := s[0]
	last := s[len(s)-1]
	elapsed := last.at.Sub(first.at)
	flushes := max(last.status.Flushes-first.status.Flushes, 1)
	return storage.MirrorSlowdown{
		Node:           node,
		Percent:        int32(100 * waited / elapsed),
		PerFlush:       waited / time.Duration(flushes),
		BytesPerSecond: int64(float64(last.status.Written-first.status.Written) / elapsed.Seconds()),
	}
}
