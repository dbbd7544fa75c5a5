// Package router is the HTTP reverse proxy that serves Ingresses and Gateways. It has no access to
// the cluster: the agent sends it Updates and polls its Stats.
package router

import (
	"net/netip"

	"github.com/skein-dev/skein/internal/network/route"
)

// An Update changes the router's configuration. In each map, a nil value deletes the entry.
//
// Updates are sent as JSON between processes that may be from different releases, so their
// JSON names must not change.
type Update struct {
	// Reset deletes the entries that the Update does not list.
	Reset    bool      `json:"reset,omitempty"`
	Settings *Settings `json:"settings,omitempty"`
	// Hosts is keyed by a lowercase name, a wildcard such as "*.example.com", or route.AnyHost.
	// The hosts of other scopes have the keys that route.HostKey returns.
	Hosts map[string]*Host `json:"hosts,omitempty"`
	// Backends is keyed by route.Target.Backend.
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
	// UnderscoresInHeaders forwards request headers whose names contain an underscore.
	UnderscoresInHeaders bool `json:"underscoresInHeaders,omitempty"`
	// HSTS is the Strict-Transport-Security header for HTTPS responses that have none.
	HSTS string `json:"hsts,omitempty"`
	// Source is the local address for connections to backends. If it is unset, the kernel chooses.
	Source netip.Addr `json:"source,omitzero"`
	// DefaultCertificate is the key of the Secret to use when a host has no certificate.
	DefaultCertificate string `json:"defaultCertificate,omitempty"`
}

// A Host is the configuration for one host name.
type Host struct {
	Rules []route.Rule `json:"rules"`
	// AnyDepth makes a wildcard match more than one label.
	AnyDepth bool `json:"anyDepth,omitempty"`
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
	// Held makes new requests wait while the Service's project is in a trial. The backend must also be
	// Wakeable and have no Endpoints, for requests that were just admitted and for older routers.
	Held bool `json:"held,omitempty"`
	// Outside is set if the backend is a route.OutsideHost instead of a Service.
	Outside *Outside `json:"outside,omitempty"`
}

// Outside describes a host that the agent resolves. The router itself never queries DNS.
type Outside struct {
	// Name is verified against the certificates of the endpoints.
	Name string `json:"name"`
	// Pending is true until the first lookup has ended.
	Pending bool `json:"pending,omitempty"`
	// Elsewhere is true if the host has an address outside the cluster.
	Elsewhere bool `json:"elsewhere,omitempty"`
	// Problem explains why addresses are missing from the endpoints.
	Problem string `json:"problem,omitempty"`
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
