package api

import (
	"net/http"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/inflight"
)

const (
	RoleCacheTTL       = roleCacheTTL
	RoleCacheMaxStale  = roleCacheMaxStale
	MaxCalls           = maxCalls
	MaxMessage         = maxMessage
	MaxManifestMessage = maxManifestMessage
	MaxTunnels         = maxTunnels
	PathCaller         = pathCaller
)

type CallLimit = callLimit

func (c *callLimit) Acquire(name string) bool { return c.acquire(name) }
func (c *callLimit) Release(name string)      { c.release(name) }

// Identities returns the number of callers that c tracks.
func (c *callLimit) Identities() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.open)
}

func (s *Server) Memory() *inflight.Budget { return &s.memory }
func (s *Server) CallLimit() *CallLimit    { return s.calls }
func (s *Server) StreamLimit() *CallLimit  { return s.streams }
func (s *Server) TunnelLimit() *CallLimit  { return s.tunnels }

// LimitFor returns the limit against which calls of a procedure count.
func (s *Server) LimitFor(procedure string) *CallLimit {
	limit, _ := s.limitFor(connectCalls[procedure], "")
	return limit
}

func (s *Server) AddPage(p Page)                                   { s.pages = append(s.pages, p) }
func (s *Server) Recovered(h http.Handler) http.Handler            { return s.recovered(h) }
func (s *Server) TokenCaller(token string) (backend.Caller, error) { return s.tokenCaller(token) }

// CallerHandler returns the PathCaller handler of NodeHandler, without the node certificate check.
func (s *Server) CallerHandler() http.Handler {
	return s.authenticated(s.bearer, s.classify, s.forwarded(http.HandlerFunc(s.serveCallerRole)))
}

// KubePeerHandler returns the Kubernetes API of NodeHandler, without the node certificate check.
func (s *Server) KubePeerHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle(pathKubernetes+"/", s.kubePeerHandler(s.bearer))
	mux.HandleFunc(pathIndex, s.serveIndex)
	return mux
}
