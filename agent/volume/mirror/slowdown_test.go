package mirror

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestSlowdown(t *testing.T) {
	t.Parallel()
	// Each step changes the counters for one second.
	flushes := func(count uint64, delay time.Duration) func(*mirrorstate.Status) {
		return func(s *mirrorstate.Status) {
			s.Flushes += count
			s.FlushTime += 900 * time.Millisecond
			s.Written += 8192 * count
			s.Mirrors = []mirrorstate.Mirror{{Node: "n2"}, {Node: "n3", Delay: delayBy(*s, "n3") + delay}}
		}
	}
	slow := flushes(40, 800*time.Millisecond)
	fast := flushes(400, 100*time.Millisecond)

	type period struct {
		seconds int
		step    func(*mirrorstate.Status)
	}
	for name, tt := range map[string]struct {
		periods []period
		want    storage.MirrorSlowdown
	}{
		"slow mirror":   {[]period{{200, slow}}, storage.MirrorSlowdown{Node: "n3", Percent: 80, PerFlush: 20 * time.Millisecond, BytesPerSecond: 40 * 8192}},
		"slow primary":  {periods: []period{{200, flushes(40, 0)}}},
		"fast mirror":   {periods: []period{{200, fast}}},
		"slow for 20 s": {periods: []period{{101, fast}, {20, slow}}},
		"one long wait": {periods: []period{{100, fast}, {1, flushes(1, time.Minute)}, {10, fast}}},
		"recovered":     {periods: []period{{100, slow}, {41, fast}}},
		"new epoch":     {periods: []period{{100, slow}, {1, func(s *mirrorstate.Status) { *s = mirrorstate.Status{Epoch: 2} }}}},
	} {
		now := time.Now()
		status := mirrorstate.Status{Epoch: 1}
		var all map[string]samples
		for _, p := range tt.periods {
			for range p.seconds {
				p.step(&status)
				now = now.Add(time.Second)
				all = recordSamples(all, map[string]mirrorstate.Status{"v": status}, now)
			}
		}

		if got := all["v"].slowdown(); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}
