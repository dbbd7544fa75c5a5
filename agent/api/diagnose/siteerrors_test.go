package diagnose

import (
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/network/routestats"
)

func TestCurrentOutage(t *testing.T) {
	t.Parallel()
	type period struct{ steps, requests, failures int } // the counts are for each step
	for name, tt := range map[string]struct {
		periods []period // oldest first
		want    time.Duration
	}{
		"healthy":                      {periods: []period{{30, 100, 1}}},
		"fails for a minute":           {[]period{{20, 10, 0}, {7, 10, 10}}, time.Minute},
		"fails for 40 s":               {periods: []period{{20, 10, 0}, {5, 10, 10}}},
		"fails for longer than known":  {[]period{{30, 10, 7}}, 290 * time.Second},
		"half of the requests fail":    {periods: []period{{30, 10, 5}}},
		"too few requests":             {periods: []period{{9, 1, 1}}},
		"few requests for long enough": {[]period{{10, 1, 1}}, 90 * time.Second},
		"visitors leave":               {[]period{{20, 1000, 0}, {8, 3, 3}}, 70 * time.Second},
		"one better step":              {[]period{{4, 10, 9}, {1, 10, 4}, {4, 10, 9}}, 80 * time.Second},
		"one success":                  {[]period{{9, 10, 10}, {1, 1, 0}}, 90 * time.Second},
		"recovered":                    {periods: []period{{9, 10, 10}, {1, 5, 0}}},
		"stray error after recovery":   {periods: []period{{20, 10, 10}, {3, 10, 0}, {1, 1, 1}}},
		"burst, then a stray error":    {periods: []period{{1, 1000, 1000}, {3, 1, 0}, {5, 0, 0}, {1, 1, 1}}},
		"short pause":                  {[]period{{9, 10, 10}, {2, 0, 0}}, 100 * time.Second},
		"no more requests":             {periods: []period{{9, 10, 10}, {6, 0, 0}}},
	} {
		var h routestats.History
		for _, p := range slices.Backward(tt.periods) {
			for range p.steps {
				h.Requests = append(h.Requests, uint32(p.requests))
				h.Failures = append(h.Failures, uint32(p.failures))
			}
		}

		got, found := currentOutage(h)
		if found != (tt.want > 0) || found && got.duration != tt.want {
			t.Errorf("%s: got %+v, %t; want an outage of %v", name, got, found, tt.want)
		}
	}
}

func TestErrorsOfPauseAreNoOutage(t *testing.T) {
	now := time.Now()
	steps := slices.Repeat([]uint32{10}, routestats.HistorySteps)
	failing := routestats.History{Requests: steps, Failures: steps}

	for open, want := range map[time.Duration]bool{30 * time.Second: false, 2 * time.Minute: true} {
		trial := &release.Trial{Paused: now.Add(-time.Hour), Ended: now.Add(-open)}
		o := &Overview{projects: map[string]*release.History{"shop": {Trial: trial}}}
		if _, got := currentOutage(o.sinceOpening("shop", failing, now)); got != want {
			t.Errorf("%v after the project has opened: outage = %t, want %t", open, got, want)
		}
	}
}
