// Package routestats defines the request counters that the router reports. They are sent as JSON
// between processes that may be from different releases, so their JSON names must not change.
package routestats

import (
	"net/netip"
	"strings"
	"time"
)

// Stats holds the router's counters since it started.
type Stats struct {
	Started     time.Time          `json:"started"`
	Connections int64              `json:"connections"` // open client connections
	Routes      []Route            `json:"routes,omitempty"`
	Backends    map[string]Backend `json:"backends,omitempty"`
	Loops       []RedirectLoop     `json:"loops,omitempty"`
	// AuthFailures is the current state, not a counter.
	AuthFailures []AuthFailure `json:"authFailures,omitempty"`
}

// LatencyBuckets are the upper bounds of Route.Latency.
var LatencyBuckets = [...]time.Duration{
	time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond, 25 * time.Millisecond,
	50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// A Route counts the requests for one backend of a rule. Host and Path come from the configuration,
// never from a request, so clients cannot create entries. Host is a route.HostKey. Requests that
// match no rule are counted in an entry without an Ingress.
type Route struct {
	Host      string `json:"host"`
	Path      string `json:"path"`
	Namespace string `json:"namespace"`
	Ingress   string `json:"ingress"`
	Service   string `json:"service"`
	// Kind is the kind of the object that Ingress names, as in route.Rule.
	Kind string `json:"kind,omitempty"`
	// ServiceNamespace is set if the Service is not in Namespace.
	ServiceNamespace string `json:"serviceNamespace,omitempty"`

	Requests map[int]uint64 `json:"requests"` // finished requests by status code
	Active   int64          `json:"active"`   // includes upgraded connections
	// Latency counts requests by their time to the response header, in the buckets of
	// LatencyBuckets. The counts are not cumulative. The last element counts the requests that
	// exceeded the highest bound.
	Latency       [len(LatencyBuckets) + 1]uint64 `json:"latency"`
	LatencySum    time.Duration                   `json:"latencySum"`
	ReceivedBytes uint64                          `json:"receivedBytes"`
	SentBytes     uint64                          `json:"sentBytes"`
	// LastError is the most recent failure to get a response from the backend.
	LastError     string    `json:"lastError,omitempty"`
	LastErrorTime time.Time `json:"lastErrorTime,omitzero"`
	// RecentRequests counts the last few forwarded requests, except those that are minutes old or
	// precede a change of the backend. RecentFailures counts those of them that got no response.
	RecentRequests int `json:"recentRequests,omitempty"`
	RecentFailures int `json:"recentFailures,omitempty"`
	// History is empty if the router is from release 0.4.0 or earlier.
	History History `json:"history,omitzero"`
}

// An AuthFailure is a rule of an Ingress whose requests get no decision from its authentication
// service.
type AuthFailure struct {
	Host      string `json:"host"`
	Path      string `json:"path"`
	Namespace string `json:"namespace"`
	Ingress   string `json:"ingress"`
	Error     string `json:"error"`
	// Requests counts the consecutive requests that have failed. It is 0 if the configuration
	// makes every request fail.
	Requests int `json:"requests,omitempty"`
}

// Owner returns the name of the Ingress, or "kind/name" for a rule of another kind.
func (r *Route) Owner() string { return qualify(strings.ToLower(r.Kind), r.Ingress) }

// ServiceName returns the name of the Service, or "namespace/name" if it is in another namespace.
func (r *Route) ServiceName() string { return qualify(r.ServiceNamespace, r.Service) }

func qualify(prefix, name string) string {
	if prefix == "" {
		return name
	}
	return prefix + "/" + name
}

// Started returns the number of requests that have finished or are in progress.
func (r *Route) Started() uint64 {
	n := uint64(max(r.Active, 0))
	for _, finished := range r.Requests {
		n += finished
	}
	return n
}

// A Backend describes the use of one backend.
type Backend struct {
	Requests uint64    `json:"requests"`          // started requests
	Active   int64     `json:"active"`            // includes waiting requests and upgraded connections
	Waiting  int64     `json:"waiting"`           // requests that wait for an endpoint
	Streams  int64     `json:"streams,omitempty"` // active requests that may never end, such as WebSockets
	LastUsed time.Time `json:"lastUsed,omitzero"` // when a request last started or finished
}

// A RedirectLoop reports a peer that is repeatedly redirected to HTTPS for the same URL. The peer
// is usually a proxy that terminates TLS and is missing from the trusted proxies.
type RedirectLoop struct {
	Host string     `json:"host"`
	Peer netip.Addr `json:"peer"`
	Time time.Time  `json:"time"`
}
