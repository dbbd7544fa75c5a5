package streaming

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
)

func TestAddRequests(t *testing.T) {
	sample := func(started int64, ok, failed uint64) *routestats.Stats {
		r := routestats.Route{Host: "shop.test", Path: "/", Ingress: "shop", Requests: map[int]uint64{200: ok, 503: failed}, Active: 1}
		r.Latency[1] = ok
		r.Latency[len(routestats.LatencyBuckets)] = failed
		return &routestats.Stats{Started: time.Unix(started, 0), Routes: []routestats.Route{r, {Host: "other.test"}}}
	}
	u := &routeUsage{}
	routes := map[routeID]*routeUsage{routeOf(&sample(0, 0, 0).Routes[0]): u}
	addRequests(routes, sample(1, 1000, 500), sample(1, 1060, 510), 2*time.Second)
	addRequests(routes, sample(1, 20, 0), sample(2, 30, 0), 2*time.Second) // this router has restarted
	if got, want := strings.Join(u.cells(), " "), "50.0 0.0% 10.0% 3.2ms >10s 2"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
