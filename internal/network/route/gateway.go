package route

import (
	"iter"
	"strconv"
	"strings"
	"time"
)

// Scope identifies a port of a Gateway that has its own set of hosts. The empty scope stands for the
// router's ports 80 and 443, which Ingresses and Gateways share.
func Scope(namespace, gateway string, port int32) string {
	return namespace + "/" + gateway + ":" + strconv.Itoa(int(port))
}

// ScopePort returns the port of a scope, or "" for the empty scope.
func ScopePort(scope string) string { return scope[strings.LastIndexByte(scope, ':')+1:] }

// HostKey returns the key of a host in a map that holds the hosts of all scopes.
func HostKey(scope, host string) string {
	if scope == "" {
		return host
	}
	return scope + "/" + host
}

// The values of Rule.Kind.
const (
	KindIngress   = ""
	KindHTTPRoute = "HTTPRoute"
	// KindGRPCRoute rules match only gRPC requests, and use HTTP/2 to reach their backends.
	KindGRPCRoute = "GRPCRoute"
)

// A Match holds the conditions of a rule in addition to its path. A request must meet all of them.
type Match struct {
	// Tier orders the rules of a host before their paths do. The rules of a tier apply only if no
	// rule of a lower tier matches. Rules that a host inherits from a wildcard have a higher tier.
	Tier int `json:"tier,omitempty"`
	// Scheme is "http" or "https" if the rule belongs to only one of the ports 80 and 443.
	Scheme  string       `json:"scheme,omitempty"`
	Method  string       `json:"method,omitempty"`
	Headers []ValueMatch `json:"headers,omitempty"`
	Query   []ValueMatch `json:"query,omitempty"`
}

// A ValueMatch is a condition on a header or a query parameter.
type ValueMatch struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	// Regexp is true if Value is an expression for CompileFull.
	Regexp bool `json:"regexp,omitempty"`
}

// A Target is a port of a Service.
type Target struct {
	Namespace string `json:"namespace,omitempty"`
	Service   string `json:"service,omitempty"`
	Port      string `json:"port,omitempty"` // name or number
}

// Backend returns the key of the target's backend, in the form "namespace/service:port".
func (t Target) Backend() string { return t.Namespace + "/" + t.Service + ":" + t.Port }

// A Share is a backend that receives a part of a rule's requests.
type Share struct {
	Target
	Weight int32 `json:"weight"` // 0 means no requests
	// Problem explains why the backend is unusable. If it is set, the share's requests get status
	// 500, and Target is ignored.
	Problem string `json:"problem,omitempty"`
	// Filters apply after those of the rule.
	Filters Filters `json:"filters,omitzero"`
}

// Filters change a request or its response.
type Filters struct {
	RequestHeaders  *HeaderChanges `json:"requestHeaders,omitempty"`
	ResponseHeaders *HeaderChanges `json:"responseHeaders,omitempty"`
	Redirect        *URLChange     `json:"redirect,omitempty"`
	Rewrite         *URLChange     `json:"rewrite,omitempty"` // only Host and Path apply
	Mirrors         []Mirror       `json:"mirrors,omitempty"`
}

// HeaderChanges are applied in the order Set, Add, Remove.
type HeaderChanges struct {
	Set    []Header `json:"set,omitempty"`
	Add    []Header `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"`
}

// A Header is a header field. Its name is case-insensitive.
type Header struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// A URLChange replaces parts of a request's URL. Parts that are not set are kept.
type URLChange struct {
	Scheme string `json:"scheme,omitempty"`
	Host   string `json:"host,omitempty"`
	// Port defaults to the well-known port of Scheme if that is set, and otherwise to the port on
	// which the request arrived.
	Port int32 `json:"port,omitempty"`
	// Path replaces the whole path. Prefix replaces the part that a Prefix rule matched.
	Path   *string `json:"path,omitempty"`
	Prefix *string `json:"prefix,omitempty"`
	Code   int     `json:"code,omitempty"` // the status of a redirect; the default is 302
}

// A Mirror receives copies of requests. Its responses are discarded.
type Mirror struct {
	Target
	Fraction float64 `json:"fraction"` // of the requests, from 0 to 1
}

// Timeouts limit the whole duration of a request, including its response body. If one is set, it
// replaces the router's default timeouts. Zero means no limit.
type Timeouts struct {
	Request time.Duration `json:"request,omitempty"`
	Backend time.Duration `json:"backend,omitempty"`
}

// Targets returns every Service port to which the rule may send requests, including mirrors and the
// authentication service. A target may occur more than once.
func (r *Rule) Targets() iter.Seq[Target] {
	return func(yield func(Target) bool) {
		mirrors := func(f *Filters) bool {
			for _, m := range f.Mirrors {
				if !yield(m.Target) {
					return false
				}
			}
			return true
		}
		if r.Service != "" && !yield(Target{r.Namespace, r.Service, r.Port}) || !mirrors(&r.Filters) {
			return
		}
		if a := r.Options.ForwardAuth; a != nil && a.Target.Service != "" && !yield(a.Target) {
			return
		}
		for i := range r.Shares {
			if s := &r.Shares[i]; s.Problem == "" && (!yield(s.Target) || !mirrors(&s.Filters)) {
				return
			}
		}
	}
}
