package metrics

import (
	"fmt"
	"strconv"

	"github.com/skein-dev/skein/internal/network/routestats"
)

var (
	routerFamilies families
	routeLabels    = []string{"host", "path", "namespace", "ingress", "service"}

	routerRequests = routerFamilies.counter("skein_router_requests_total",
		"Finished requests by status code. 499 means that the client disconnected before the response.", append(routeLabels[:5:5], "code")...)
	routerDuration = routerFamilies.histogram("skein_router_request_duration_seconds",
		"Histogram of the time from receiving a request to sending the response header.", routeLabels...)
	routerReceived = routerFamilies.counter("skein_router_request_bytes_total", "Bytes received in request bodies.", routeLabels...)
	routerSent     = routerFamilies.counter("skein_router_response_bytes_total", "Bytes sent in response bodies.", routeLabels...)
	routerActive   = routerFamilies.gauge("skein_router_active_requests",
		"Requests in progress, including WebSockets and requests that wait for a sleeping Pod.", routeLabels...)
	routerConnections = routerFamilies.gauge("skein_router_open_connections", "Open client connections.")
	routerReady       = routerFamilies.gauge("skein_router_ready", "1 if the router serves on all of its ports, and 0 otherwise.")
	routerRestarts    = routerFamilies.counter("skein_router_restarts_total", "Unexpected exits of the router since the agent started.")
)

// A Router is the state of this node's HTTP router.
type Router struct {
	Ready    bool
	Restarts int
	Stats    routestats.Stats
	Err      error // error from reading Stats
}

func (r *Router) collect(out *sink) {
	if r == nil {
		return
	}
	out.emit(routerReady, boolToFloat(r.Ready))
	out.emit(routerRestarts, float64(r.Restarts))
	if r.Err != nil {
		out.fail(fmt.Errorf("read the router's counters: %w", r.Err))
		return
	}
	out.emit(routerConnections, float64(r.Stats.Connections))
	for i := range r.Stats.Routes {
		s := &r.Stats.Routes[i]
		labels := []string{s.Host, s.Path, s.Namespace, s.Owner(), s.ServiceName()}
		for code, n := range s.Requests {
			out.emit(routerRequests, float64(n), append(labels[:5:5], strconv.Itoa(code))...)
		}
		buckets := map[float64]uint64{}
		var count uint64
		for i, n := range s.Latency {
			count += n
			if i < len(routestats.LatencyBuckets) {
				buckets[routestats.LatencyBuckets[i].Seconds()] = count
			}
		}
		out.emitHistogram(routerDuration, count, s.LatencySum.Seconds(), buckets, labels...)
		out.emit(routerReceived, float64(s.ReceivedBytes), labels...)
		out.emit(routerSent, float64(s.SentBytes), labels...)
		out.emit(routerActive, float64(s.Active), labels...)
	}
}
