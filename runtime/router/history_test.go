package router

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/network/routestats"
)

func TestHistory(t *testing.T) {
	t.Parallel()
	start := time.Unix(1_000_000, 0)
	var h history
	expect := func(when string, after time.Duration, want routestats.History) {
		t.Helper()
		if diff := cmp.Diff(want, h.snapshot(start.Add(after))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
	}

	h.record(start, 308, false)
	h.record(start, 401, false)
	h.record(start, statusClientClosed, true)
	expect("after a redirect, a denial and an abandoned request", 0, routestats.History{})

	h.record(start, 200, true)
	h.record(start, 404, true)
	h.record(start.Add(25*time.Second), 500, true)
	h.record(start.Add(25*time.Second), 503, false)
	expect("after 30 s", 30*time.Second, routestats.History{Requests: []uint32{0, 2, 0, 2}, Failures: []uint32{0, 2}})
	expect("after an hour", time.Hour, routestats.History{})

	h.record(start.Add(time.Hour), 500, true)
	expect("after the clock was set back", 0, routestats.History{})
}
