package metrics

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
)

func TestRouter(t *testing.T) {
	s, _ := newServer(t)
	var state *Router
	s.cfg.Router = func(context.Context) *Router { return state }
	if text := scrape(t, s.Node()); strings.Contains(text, "skein_router") {
		t.Error("got router metrics without a router")
	}
	route := routestats.Route{
		Host: "shop.test", Path: `/"a`, Namespace: "default", Ingress: "shop", Service: "web",
		Requests: map[int]uint64{200: 5, 502: 1}, Active: 2, LatencySum: 21 * time.Second, SentBytes: 900,
	}
	route.Latency[0] = 3
	route.Latency[2] = 2
	route.Latency[len(routestats.LatencyBuckets)] = 1
	state = &Router{Ready: true, Restarts: 4, Stats: routestats.Stats{Routes: []routestats.Route{route}}}
	const labels = `host="shop.test",ingress="shop",namespace="default",path="/\"a",service="web"`
	text := scrape(t, s.Node())
	for _, want := range []string{
		"ready 1", "restarts_total 4", `requests_total{code="502",` + labels + "} 1", "active_requests{" + labels + "} 2",
		"response_bytes_total{" + labels + "} 900", "request_duration_seconds_bucket{" + labels + `,le="0.01"} 5`,
		"request_duration_seconds_bucket{" + labels + `,le="10"} 5`, "request_duration_seconds_count{" + labels + "} 6",
	} {
		if !strings.Contains(text, "skein_router_"+want+"\n") {
			t.Errorf("scrape lacks the line skein_router_%s", want)
		}
	}
}
