package router

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
)

// A routeKey identifies the counters of a rule within its host.
type routeKey struct{ path, kind, namespace, ingress, serviceNamespace, service string }

type counters struct {
	active         atomic.Int64
	sent, received atomic.Uint64

	mu      sync.Mutex
	stats   *routestats.Route // nil until a request has finished
	recent  *outcomes         // nil until a request has been forwarded
	history *history          // nil until a request has finished
}

func (c *counters) finish(status int, latency time.Duration, failure error, forwarded bool) {
	bucket, _ := slices.BinarySearch(routestats.LatencyBuckets[:], latency)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stats == nil {
		c.stats = &routestats.Route{Requests: map[int]uint64{}}
		c.history = new(history)
	}
	c.history.record(time.Now(), status, forwarded)
	c.active.Add(-1)
	c.stats.Requests[status]++
	c.stats.Latency[bucket]++
	c.stats.LatencySum += latency
	if _, auth := failure.(authError); failure != nil && !auth { //nolint:errorlint // never wrapped
		// The error may quote a malformed response.
		c.stats.LastError = printable(failure.Error(), 300)
		c.stats.LastErrorTime = time.Now()
	}
}

// printable truncates s to limit bytes and escapes any bytes that a terminal could interpret.
func printable(s string, limit int) string { return escape(s[:min(len(s), limit)], "") }

// appendTo appends the counters if they have been used.
func (c *counters) appendTo(routes []routestats.Route, host string, key routeKey) []routestats.Route {
	c.mu.Lock()
	defer c.mu.Unlock()
	var r routestats.Route
	if c.stats != nil {
		r = *c.stats
		r.Requests = maps.Clone(r.Requests)
		r.History = c.history.snapshot(time.Now())
	} else if c.active.Load() == 0 {
		return routes
	}
	if c.recent != nil {
		r.RecentRequests, r.RecentFailures = c.recent.count()
	}
	r.Host = host
	r.Path = key.path
	r.Namespace = key.namespace
	r.Ingress = key.ingress
	r.Service = key.service
	r.Kind = key.kind
	r.ServiceNamespace = key.serviceNamespace
	r.Active = c.active.Load()
	r.SentBytes = c.sent.Load()
	r.ReceivedBytes = c.received.Load()
	return append(routes, r)
}

// Stats returns the counters of the configured rules and backends that have had a request.
func (s *Server) Stats() routestats.Stats {
	stats := routestats.Stats{Started: s.started, Connections: s.clients.count(), Backends: map[string]routestats.Backend{}, Loops: s.loops.recent()}
	stats.Routes = s.unmatched.appendTo(nil, "", routeKey{})
	// Take applyMu instead of mu. An Apply that waited for this scan to release mu would block all
	// requests.
	s.applyMu.Lock()
	for name, h := range s.hosts {
		for key, c := range h.counters {
			stats.Routes = c.appendTo(stats.Routes, name, key)
		}
		stats.AuthFailures = s.appendAuthFailures(stats.AuthFailures, name, h)
	}
	for key, b := range s.backends {
		b.mu.Lock()
		if b.stats.Requests > 0 || b.stats.Active > 0 {
			stats.Backends[key] = b.stats
		}
		b.mu.Unlock()
	}
	s.applyMu.Unlock()
	slices.SortFunc(stats.Routes, func(a, b routestats.Route) int {
		return cmp.Or(strings.Compare(a.Host, b.Host), strings.Compare(a.Path, b.Path), strings.Compare(a.Namespace, b.Namespace),
			strings.Compare(a.Ingress, b.Ingress), strings.Compare(a.Service, b.Service),
			strings.Compare(a.Kind, b.Kind), strings.Compare(a.ServiceNamespace, b.ServiceNamespace))
	})
	slices.SortStableFunc(stats.AuthFailures, func(a, b routestats.AuthFailure) int { return strings.Compare(a.Host, b.Host) })
	return stats
}
