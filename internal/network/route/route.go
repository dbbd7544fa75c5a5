// Package route defines HTTP routing rules and selects the rule for a request. The leader derives
// the rules from Ingresses and Gateway API routes, the router applies them, and "skein explain"
// evaluates them.
//
// Rules are stored in the Raft log and sent to router processes of other releases, so their JSON
// names must not change.
package route

import (
	"net/netip"
	"time"
)

// AnyHost is the host of rules that apply when no other host matches the request.
const AnyHost = ""

// HostText names a host in a message.
func HostText(host string) string {
	if host == AnyHost {
		return "any host"
	}
	return host
}

// A PathType defines how a rule's path is compared with the decoded and cleaned request path.
type PathType string

// The path types.
const (
	Exact  PathType = "Exact"
	Prefix PathType = "Prefix" // compares whole path segments
	Regexp PathType = "Regexp" // RE2, case-insensitive and anchored at the start
	// FullRegexp is RE2, case-sensitive, and must match the whole path.
	FullRegexp PathType = "FullRegexp"
	// GRPCMethod matches a gRPC method of any service. Its path is the method's name. It takes
	// precedence only over the Prefix "/".
	GRPCMethod PathType = "GRPCMethod"
	// Default matches requests that no other rule of the host matches. Its path is empty.
	Default PathType = "Default"
)

// A Rule routes the requests for one path of a host.
type Rule struct {
	Path string   `json:"path,omitempty"`
	Type PathType `json:"type"`
	// Partial makes a Prefix also match paths that continue its last segment, so that "/a" matches
	// "/a.php". Routers of earlier releases ignore it, and match whole segments as they always did.
	Partial bool `json:"partial,omitempty"`
	// Kind, Namespace and Ingress identify the object that defines the rule. Ingress is the name of
	// that object, whatever its kind.
	Kind      string `json:"kind,omitempty"`
	Namespace string `json:"namespace"`
	Ingress   string `json:"ingress"`
	// Service is the backend of an Ingress, in the rule's namespace. Port is the name or number of
	// one of its ports.
	Service string `json:"service,omitempty"`
	Port    string `json:"port,omitempty"`
	// PodPorts is set if Service belongs to a Compose service, whose Pods may each serve the Ingress
	// on another port than Port. The agent resolves that; see IngressSeparator.
	PodPorts bool `json:"podPorts,omitempty"`
	// Problem explains why the rule is unusable. If it is set, matching requests get status 503,
	// or 500 for an HTTPRoute. The text is never sent to clients.
	Problem string  `json:"problem,omitempty"`
	Options Options `json:"options,omitzero"`

	// The remaining fields are set only for Gateway API routes.
	Match Match `json:"match,omitzero"`
	// Shares lists the backends. If their weights add up to zero, requests get status 500.
	Shares   []Share   `json:"shares,omitempty"`
	Filters  Filters   `json:"filters,omitzero"`
	Timeouts *Timeouts `json:"timeouts,omitempty"`
}

// Backend returns the key of the rule's backend, in the form "namespace/service:port".
func (r *Rule) Backend() string { return r.Namespace + "/" + r.Service + ":" + r.Port }

// TypeText describes how the rule's path is compared.
func (r *Rule) TypeText() string {
	if r.Partial {
		return "StringPrefix"
	}
	return string(r.Type)
}

// A Protocol is the protocol between the router and a backend.
type Protocol string

// The backend protocols. Certificates of backends are not verified.
const (
	HTTP  Protocol = ""
	HTTPS Protocol = "https"
	H2C   Protocol = "h2c" // HTTP/2 without TLS, as used by gRPC
	H2    Protocol = "h2"  // HTTP/2 over TLS
)

// Options control how requests are handled. The zero value forwards them unchanged, with the
// router's default timeouts.
type Options struct {
	Protocol       Protocol      `json:"protocol,omitempty"`
	MaxBodyBytes   int64         `json:"maxBodyBytes,omitempty"` // 0 means no limit
	ConnectTimeout time.Duration `json:"connectTimeout,omitempty"`
	// ReadTimeout and SendTimeout limit the time without progress, not the whole transfer.
	ReadTimeout time.Duration `json:"readTimeout,omitempty"`
	SendTimeout time.Duration `json:"sendTimeout,omitempty"`

	// RedirectToHTTPS and ForceHTTPS both redirect plain HTTP requests to HTTPS. The leader sets
	// RedirectToHTTPS only for a host that requests a certificate, whether or not the certificate
	// exists yet. ForceHTTPS is also for hosts whose TLS is terminated by another proxy.
	RedirectToHTTPS bool      `json:"redirectToHTTPS,omitempty"`
	ForceHTTPS      bool      `json:"forceHTTPS,omitempty"`
	Redirect        *Redirect `json:"redirect,omitempty"`
	AppRoot         string    `json:"appRoot,omitempty"` // requests for "/" are redirected here

	// Rewrite replaces the request path. $1 to $9 refer to the groups of a Regexp path.
	Rewrite         string `json:"rewrite,omitempty"`
	UpstreamHost    string `json:"upstreamHost,omitempty"`    // replaces the Host header
	ForwardedPrefix string `json:"forwardedPrefix,omitempty"` // value of X-Forwarded-Prefix

	Affinity  *Affinity  `json:"affinity,omitempty"`
	CORS      *CORS      `json:"cors,omitempty"`
	BasicAuth *BasicAuth `json:"basicAuth,omitempty"`
	// ForwardAuth applies in addition to BasicAuth.
	ForwardAuth *ForwardAuth `json:"forwardAuth,omitempty"`
	// AllowFrom, unless it is empty, lists the only clients that are admitted. DenyFrom overrides it.
	AllowFrom []netip.Prefix `json:"allowFrom,omitempty"`
	DenyFrom  []netip.Prefix `json:"denyFrom,omitempty"`
}

// RequiresHTTPS reports whether plain HTTP requests are redirected to HTTPS.
func (o *Options) RequiresHTTPS() bool { return o.RedirectToHTTPS || o.ForceHTTPS }

// Authenticates reports whether clients must present credentials.
func (o *Options) Authenticates() bool { return o.BasicAuth != nil || o.ForwardAuth != nil }

// A Redirect responds to every request with a redirect.
type Redirect struct {
	URL     string `json:"url"`
	Code    int    `json:"code"`
	KeepURI bool   `json:"keepURI,omitempty"` // append the request's path and query
}

// Affinity uses a cookie to send a client's requests to the same endpoint.
type Affinity struct {
	Cookie   string        `json:"cookie"`
	Path     string        `json:"path,omitempty"`
	Domain   string        `json:"domain,omitempty"`
	MaxAge   time.Duration `json:"maxAge,omitempty"`
	SameSite string        `json:"sameSite,omitempty"`
	Secure   bool          `json:"secure,omitempty"`
}

// CORS makes the router answer preflight requests and add CORS headers to responses.
type CORS struct {
	// Origins lists the allowed origins. An entry is "*", an exact origin, or an origin whose first
	// label is "*".
	Origins       []string      `json:"origins"`
	Methods       string        `json:"methods,omitempty"`
	Headers       string        `json:"headers,omitempty"`
	ExposeHeaders string        `json:"exposeHeaders,omitempty"`
	Credentials   bool          `json:"credentials,omitempty"`
	MaxAge        time.Duration `json:"maxAge,omitempty"`
	// Greedy selects Gateway API's wildcards. A "*" in an origin matches any number of labels. With
	// Credentials, an origin, method or header of "*" is answered with the request's value.
	Greedy bool `json:"greedy,omitempty"`
}

// BasicAuth requires HTTP basic authentication.
type BasicAuth struct {
	Secret string `json:"secret"` // namespace/name
	// Map is true if each key of the Secret is a user name and each value is a password hash.
	// Otherwise the key "auth" holds an htpasswd file.
	Map   bool   `json:"map,omitempty"`
	Realm string `json:"realm,omitempty"`
}

// IngressSeparator joins the port of a rule with PodPorts to the name of its Ingress in the router's
// configuration, so that each such Ingress has a backend of its own.
const IngressSeparator = "@"
