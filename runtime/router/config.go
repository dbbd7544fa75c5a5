// Package router is the HTTP reverse proxy that serves Ingresses. It has no access to the cluster:
// the agent sends it Updates and polls its Stats.
package router

import (
	"net/netip"
	"time"

	"github.com/skein-dev/skein/internal/route"
)

// An Update changes the router's configuration. In each map, a nil value deletes the entry.
//
// Updates and Stats are exchanged as JSON between processes that may be from different releases, so
// their JSON names must not change.
type Update struct {
	// Reset deletes the entries that the Update does not list.
	Reset    bool      `json:"reset,omitempty"`
	Settings *Settings `json:"settings,omitempty"`
	// Hosts is keyed by a lowercase name, a wildcard such as "*.example.com", or route.AnyHost.
	Hosts map[string]*Host `json:"hosts,omitempty"`
	// Backends is keyed by route.Rule.Backend.
	Backends map[string]*Backend `json:"backends,omitempty"`
	// Secrets is keyed by "namespace/name".
	Secrets map[string]*Secret `json:"secrets,omitempty"`
	// Challenges is keyed by the name that is being validated.
	Challenges map[string]*Challenge `json:"challenges,omitempty"`
	// Version identifies the cluster state that the configuration reflects. The router stores it
	// but does not interpret it.
	Version Version `json:"version,omitzero"`
}

// A Version is a position in the cluster's log. Indexes of different stores are not comparable.
type Version struct {
	StoreID string `json:"storeID"`
	Index   uint64 `json:"index"`
}

// Settings apply to all hosts.
type Settings struct {
	// TrustedProxies are the peers whose X-Forwarded-For and X-Forwarded-Proto headers are used.
	TrustedProxies []netip.Prefix `json:"trustedProxies,omitempty"`
	// ProxyProtocol lists the peers whose connections start with a PROXY protocol header.
	ProxyProtocol []netip.Prefix `json:"proxyProtocol,omitempty"`
	AccessLog     bool           `json:"accessLog,omitempty"`
	// Source is the local address for connections to backends. If it is unset, the kernel chooses.
	Source netip.Addr `json:"source,omitzero"`
	// DefaultCertificate is the key of the Secret to use when a host has no certificate.
	DefaultCertificate string `json:"defaultCertificate,omitempty"`
}

// A Host is the configuration for one host name.
type Host struct {
	Rules []route.Rule `json:"rules"`
	// Certificate is the key of a Secret with tls.crt and tls.key. It is empty if the host has none.
	Certificate string `json:"certificate,omitempty"`
}

// A Backend is one port of a Service.
type Backend struct {
	// Endpoints may receive new requests. Requests in progress on a removed endpoint continue.
	Endpoints []netip.AddrPort `json:"endpoints,omitempty"`
	// Down lists removed endpoints whose node is unreachable. Requests in progress on them are
	// canceled, and retried if that is safe.
	Down []netip.AddrPort `json:"down,omitempty"`
	// Protocol is derived from the port's appProtocol. A rule's own protocol overrides it.
	Protocol route.Protocol `json:"protocol,omitempty"`
	// Wakeable is true if the Service's workload starts on demand. Requests then wait for an
	// endpoint instead of failing, and the agent is notified.
	Wakeable bool `json:"wakeable,omitempty"`
}

// A Secret holds a certificate and its key, or password hashes.
type Secret struct {
	Data map[string][]byte `json:"data"`
}

// A Challenge is a pending ACME challenge. The router answers both HTTP-01 and TLS-ALPN-01.
type Challenge struct {
	Token            string `json:"token"`
	KeyAuthorization string `json:"keyAuthorization"`
}

// Stats holds the router's counters since it started.
type Stats struct {
	Started     time.Time               `json:"started"`
	Connections int64                   `json:"connections"` // open client connections
	Routes      []RouteStats            `json:"routes,omitempty"`
	Backends    map[string]BackendStats `json:"backends,omitempty"`
	Loops       []RedirectLoop          `json:"loops,omitempty"`
}

// LatencyBuckets are the upper bounds of RouteStats.Latency.
var LatencyBuckets = [...]time.Duration{
	time.Millisecond, 5 * time.Millisecond, 10 * time.Millisecond, 25 * time.Millisecond,
	50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// RouteStats counts the requests for one rule. Host and Path come from the configuration, never
// from a request, so clients cannot create entries. Requests that match no rule are counted in an
// entry without an Ingress.
type RouteStats struct {
	Host      string `json:"host"`
	Path      string `json:"path"`
	Namespace string `json:"namespace"`
	Ingress   string `json:"ingress"`
	Service   string `json:"service"`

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
}

// Started returns the number of requests that have finished or are in progress.
func (r *RouteStats) Started() uint64 {
	n := uint64(max(r.Active, 0))
	for _, finished := range r.Requests {
		n += finished
	}
	return n
}

// BackendStats describes the use of one backend.
type BackendStats struct {
	Requests uint64    `json:"requests"`          // started requests
	Active   int64     `json:"active"`            // includes waiting requests and upgraded connections
	Waiting  int64     `json:"waiting"`           // requests that wait for an endpoint
	LastUsed time.Time `json:"lastUsed,omitzero"` // when a request last started or finished
}

// A RedirectLoop reports a peer that is repeatedly redirected to HTTPS for the same URL. The peer
// is usually a proxy that terminates TLS and is missing from Settings.TrustedProxies.
type RedirectLoop struct {
	Host string     `json:"host"`
	Peer netip.Addr `json:"peer"`
	Time time.Time  `json:"time"`
}
