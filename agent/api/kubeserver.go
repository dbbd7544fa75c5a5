package api

import (
	"cmp"
	"encoding/base64"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube"
	"github.com/skein-dev/skein/agent/api/kube/access"
	"github.com/skein-dev/skein/agent/api/kube/custom"
	"github.com/skein-dev/skein/agent/api/kube/openapi"
	"github.com/skein-dev/skein/agent/api/kube/podapi"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/api/kube/view"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/consensus/state"
)

func (s *Server) newKubeServer() *kube.Server {
	customs := sync.OnceValue(func() *custom.Supplier {
		return custom.New(custom.Config{Definitions: s.Store.Definitions(), Call: s.Webhooks.Call, Release: s.Cfg.Versions.GetVersion()})
	})
	return kube.New(kube.Config{
		Backend: s.Server, Resources: s.kubeResources, TypeConverter: ownership.TypeConverter, OpenAPI: openapi.Handler, CatchUp: s.catchUp,
		Admission: s.Webhooks, Aggregated: s.Aggregated, Custom: func() []*resource.Resource { return customs().Resources() }, Paths: map[string]http.Handler{},
	})
}

// kubeResources lists the resources of the Kubernetes API. If two groups have a resource of the
// same name, kubectl uses the first.
func (s *Server) kubeResources() []resource.Resource {
	resources := slices.Concat(
		s.Accounts.WithSecretTokens(view.Resources(view.Config{
			Secrets: func() []*state.Row { return s.Cfg.Consensus.Store().List(object.KindSecret, "", "") },
			Decrypt: func(row *state.Row) (*state.Row, error) { return s.Store.Unsealed(row) },
		})),
		s.Accounts.Resources(s.tokenUser),
		podapi.Resources(s.Server, s.nodeMetrics()),
		access.Resources(s.Server),
		view.EmptyResources(),
	)
	access.AddBuiltin(s.Server, resources)
	return resources
}

// nodeMetrics returns the pages that the Kubernetes API offers through nodes/proxy.
func (s *Server) nodeMetrics() podapi.NodeMetrics {
	out := podapi.NodeMetrics{}
	for _, p := range s.pages {
		if p.Proxied {
			out[p.Path] = cmp.Or(p.Kubelet, p.Handler)
		}
	}
	return out
}

// withKubernetes serves the paths of the Kubernetes API and passes all others to next.
func (s *Server) withKubernetes(authenticate func(*http.Request) (backend.Caller, error), next http.Handler) http.Handler {
	served := s.authenticated(authenticate, s.kubeCall, s.kubeRouted(kubeLeaderWait))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case s.kube.Owns(r.URL.Path):
			moveWebSocketToken(r.Header)
			r.Header.Del(backend.HeaderHops)
			served.ServeHTTP(w, r)
		case !s.kube.ServePublic(w, r):
			next.ServeHTTP(w, r)
		}
	})
}

// kubeCall classifies a request of the Kubernetes API.
func (s *Server) kubeCall(r *http.Request) call {
	route := s.kube.Route(r)
	c := call{kube: route}
	switch route.Class {
	case kube.Read, kube.LeaderRead:
		c.verb = read
	case kube.Write:
		c.verb = write
	case kube.Watch:
		c.verb = follow
	case kube.Stream:
		c.verb = podAccess
		c.upload = true
	}
	return c
}

// tokenProtocol is the prefix of the WebSocket subprotocol that carries a bearer token. Browsers
// cannot set the Authorization header.
const tokenProtocol = "base64url.bearer.authorization.k8s.io."

// moveWebSocketToken moves a token from the list of subprotocols, which the server may echo, to the
// Authorization header.
func moveWebSocketToken(h http.Header) {
	const name = "Sec-Websocket-Protocol"
	list := strings.Join(h.Values(name), ",")
	if !strings.Contains(list, tokenProtocol) {
		return
	}
	var others []string
	for protocol := range strings.SplitSeq(list, ",") {
		protocol = strings.TrimSpace(protocol)
		encoded, ok := strings.CutPrefix(protocol, tokenProtocol)
		if !ok {
			others = append(others, protocol)
		} else if token, err := base64.RawURLEncoding.DecodeString(encoded); err == nil && h.Get("Authorization") == "" && !slices.ContainsFunc(token, isControl) {
			h.Set("Authorization", "Bearer "+string(token))
		}
	}

	h.Del(name)
	if len(others) > 0 {
		h.Set(name, strings.Join(others, ", "))
	}
}

func isControl(b byte) bool { return b < ' ' || b == 0x7f }
