package process

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/runtime/router"
)

// sample returns the Stats of a router with n requests, of which active are in progress.
func sample(n uint64, active int64, last time.Time) routestats.Stats {
	r := routestats.Route{
		Host: "a.test", Ingress: "a", Requests: map[int]uint64{200: n}, Active: active,
		RecentRequests: int(active), RecentFailures: int(active),
		LatencySum: time.Duration(n), ReceivedBytes: n, SentBytes: n,
	}
	r.Latency[1] = n
	return routestats.Stats{
		Connections: active, Routes: []routestats.Route{r},
		Backends: map[string]routestats.Backend{"web": {Requests: n, Active: active, Waiting: active, LastUsed: last}},
	}
}

func TestRetiredCounters(t *testing.T) {
	t.Parallel()
	t0 := time.Unix(1000, 0)
	exit := t0.Add(time.Hour)
	retired := retire(routestats.Stats{}, sample(5, 2, t0), exit)
	for range 2 { // sum must not modify its arguments
		if diff := cmp.Diff(sample(8, 1, exit), sum(retired, sample(3, 1, t0))); diff != "" {
			t.Errorf("totals (-want +got):\n%s", diff)
		}
	}
	prune(&retired, &router.Update{Hosts: map[string]*router.Host{"a.test": {}}})
	if len(retired.Routes) != 1 || len(retired.Backends) != 0 {
		t.Errorf("after deleting the backend: got %+v, want one route and no backends", retired)
	}

	prune(&retired, &router.Update{})
	if len(retired.Routes) != 0 {
		t.Errorf("after deleting the host: got %+v, want no routes", retired)
	}
}

func TestLedgerResume(t *testing.T) {
	t.Parallel()
	l := &ledger{Retired: sample(5, 0, time.Time{}), Running: []int{1, 2}}
	started := time.Unix(1000, 0)
	l.Retired.Started = started
	if got := l.resume([]int{1, 2, 3}, started.Add(time.Hour)); !cmp.Equal(got, l.Retired) {
		t.Errorf("with all routers: %+v, want the retired counters", got)
	}
	for _, oldest := range []time.Time{started, started.Add(time.Hour)} {
		if got := l.resume([]int{1}, oldest); got.Started.Equal(started) || len(got.Routes) > 0 {
			t.Errorf("with a router missing: %+v, want no counters and a new start time", got)
		}
	}
}
