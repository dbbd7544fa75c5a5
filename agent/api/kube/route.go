package kube

import (
	"net/http"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/auth/authz"
)

// A Class determines where a request is served and how long it may last.
type Class int

// Classes of requests.
const (
	Read       Class = iota // a short request that any voter serves and that is safe to repeat
	LeaderRead              // like Read, but only the leader serves it
	Write                   // served by the leader
	Watch                   // a long-lived read that any voter serves
	Stream                  // logs, exec and proxies, which any voter serves
)

// A Route is the result of parsing the URL of a request.
type Route struct {
	Class Class

	info     *request.RequestInfo
	custom   bool      // the URL may name a custom or an aggregated resource, which Serve looks up
	endpoint *endpoint // nil for non-resource URLs and unknown resources
}

// Owns reports whether a URL path belongs to the Kubernetes API.
func (s *Server) Owns(path string) bool {
	first, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return first == "api" || first == "apis" || first == "openapi" || s.cfg.Paths[path] != nil
}

var requestParser = request.RequestInfoFactory{
	APIPrefixes:          sets.NewString("api", "apis"),
	GrouplessAPIPrefixes: sets.NewString("api"),
}

// Route parses the URL of a request for a path that s owns. It does not read the body.
func (s *Server) Route(r *http.Request) *Route {
	info, err := requestParser.NewRequestInfo(r)
	route := &Route{info: info}
	builtin := s.builtin()
	if err != nil {
		route.info = &request.RequestInfo{Path: r.URL.Path, Verb: strings.ToLower(r.Method)}
		return route
	}
	if !info.IsResourceRequest {
		return route
	}
	var c *resource.Computed
	route.endpoint = builtin.find(info)
	if route.endpoint != nil {
		c = route.endpoint.res.Computed
	} else {
		route.custom = strings.Contains(info.APIGroup, ".")
		if !route.custom {
			return route
		}
	}
	reads := slices.Contains(readVerbs, info.Verb)
	switch {
	case c != nil && c.Connect != nil:
		route.Class = Stream
	case route.custom && r.Header.Get("Upgrade") != "" && !slices.Contains([]string{"", "status", "scale"}, info.Subresource):
		route.Class = Stream // only an aggregated API has such a subresource
	case info.Verb == "watch":
		route.Class = Watch
	case c != nil && c.Leader && reads:
		route.Class = LeaderRead
	case !reads && (c == nil || c.Leader):
		route.Class = Write
	}
	return route
}

// matches reports whether the URL has the namespace and the segments that the endpoint requires.
func (e *endpoint) matches(info *request.RequestInfo) bool {
	if len(info.Parts) > 3 && (e.res.Computed == nil || e.res.Computed.Connect == nil) {
		return false
	}
	if e.res.Namespaced {
		return info.Namespace != "" || len(info.Parts) == 1
	}
	// The parser reports the name of a Namespace as its namespace.
	return info.Namespace == "" || isNamespaces(e.parent) && info.Namespace == info.Name
}

func (r *Route) attributes() authz.Attributes {
	i := r.info
	if !i.IsResourceRequest {
		return authz.Attributes{Verb: i.Verb, Path: i.Path}
	}
	return authz.Attributes{Verb: i.Verb, Group: i.APIGroup, Resource: i.Resource, Subresource: i.Subresource, Namespace: i.Namespace, Name: i.Name}
}

func (r *Route) subject() subject {
	out := subject{resource: schema.GroupResource{Group: r.info.APIGroup, Resource: r.info.Resource}, namespace: r.info.Namespace, name: r.info.Name}
	if r.endpoint != nil {
		out.kind = r.endpoint.res.Kind.GroupKind()
	}
	return out
}
