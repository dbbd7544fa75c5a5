package api

import (
	"context"
	"crypto/sha256"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/internal/protocol/websession"
)

// Page is a plain HTTP endpoint that the agent serves alongside the RPCs. The caller needs
// permission to get its path.
type Page struct {
	Path    string // an http.ServeMux pattern
	Leader  bool   // served by the leader instead of the receiving agent
	Proxied bool   // also served by the nodes/proxy subresource of the Kubernetes API
	Local   bool   // served only to root on the local socket
	Handler http.Handler
	// Kubelet, if set, serves the page as a kubelet would. It replaces Handler for the two ways in
	// which Kubernetes reaches a kubelet: nodes/proxy, and a ServiceAccount's token.
	Kubelet http.Handler
}

// handlerFor returns the handler for a direct request.
func (p Page) handlerFor(r *http.Request) http.Handler {
	if _, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); p.Kubelet != nil && identity.IsAccountToken(token) {
		return p.Kubelet
	}
	return p.Handler
}

// classify classifies a request for a page or an RPC.
func (s *Server) classify(r *http.Request) call {
	if strings.HasPrefix(r.URL.Path, websession.PathDashboard) {
		return dashboardCall(r)
	}
	needsLeader := r.URL.Path == pathCaller
	for _, p := range s.pages {
		needsLeader = needsLeader || p.Leader && p.Path == r.URL.Path
	}
	if needsLeader {
		return call{verb: read}
	}
	return connectCall(r)
}

// registerPage registers p on mux behind a permission check.
func (s *Server) registerPage(mux *http.ServeMux, p Page) {
	mux.HandleFunc(p.Path, func(w http.ResponseWriter, r *http.Request) {
		ctx := r.Context()
		err := s.authorizePage(r, p)
		if err != nil {
			if backend.Retryable(err) {
				backend.SetRetryAfter(w.Header())
			}
			_ = connecthttp.NewErrorWriter().Write(w, r, s.Translate(ctx, p.Path, err)) // the client may have disconnected
			return
		}
		p.handlerFor(r).ServeHTTP(w, r)
	})
}

// pathCaller is the endpoint at which other agents look up the permissions of a token.
const pathCaller = "/caller"

// serveCallerRole reports in headerAllowed whether the token that another agent has passed on may get the
// path in the query.
func (s *Server) serveCallerRole(w http.ResponseWriter, r *http.Request) {
	c := backend.CallerFrom(r.Context())
	if c.Unverified {
		s.unavailable(w, r, "cannot verify the token without a leader")
		return
	}
	w.Header().Set(headerAllowed, strconv.FormatBool(s.mayGet(r.Context(), r.URL.Query().Get("path"))))
}

const headerAllowed = "Skein-Allowed"

// mayGet reports whether the caller may get a page. As on a kubelet, permission to get the metrics
// subresource of the nodes covers a node's metrics.
func (s *Server) mayGet(ctx context.Context, path string) bool {
	isNodeMetrics := path == "/metrics" || path == "/metrics/cadvisor"
	return s.Allowed(ctx, authz.Attributes{Verb: "get", Path: path}) || isNodeMetrics && s.Allowed(ctx, authz.Action("get", "", "nodes/metrics"))
}

// A cached decision is normally used for roleCacheTTL. If no voter responds, it is used for up to
// roleCacheMaxStale, because metrics matter most when nodes are down.
const (
	roleCacheTTL      = 30 * time.Second
	roleCacheMaxStale = 10 * time.Minute
	maxCachedRoles    = 64
)

// roleCache caches the decisions of voters about tokens this agent cannot verify.
type roleCache struct {
	mu      sync.Mutex
	entries map[[sha256.Size]byte]cachedRole // by hash of the path and the Authorization header
}

type cachedRole struct {
	allowed bool
	at      time.Time
}

// authorizePage returns an error unless the caller may get the requested page. It asks a voter if
// this agent cannot verify the token.
func (s *Server) authorizePage(r *http.Request, p Page) error {
	ctx := r.Context()
	path := r.URL.Path
	c := backend.CallerFrom(ctx)
	if p.Local {
		if c.Local && c.Impersonator == "" {
			return nil
		}
		return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "permission denied for %s: %s is served only on the node's local socket", c.Name, path)
	}
	if !c.Unverified {
		if s.mayGet(ctx, path) {
			return nil
		}
		return s.Denial(ctx, authz.Attributes{Verb: "get", Path: path})
	}
	header := r.Header.Get("Authorization")
	key := sha256.Sum256([]byte(url.QueryEscape(path) + " " + header))
	now := s.Cfg.Now()
	s.roles.mu.Lock()
	last, known := s.roles.entries[key]
	s.roles.mu.Unlock()
	if !known || now.Sub(last.at) > roleCacheTTL {
		allowed, err := s.askVoter(ctx, header, path)
		switch {
		case err == nil:
			last = cachedRole{allowed, now}
			s.roles.put(key, last)
		case !backend.HasCode(err, connect.CodeUnavailable), !known, now.Sub(last.at) > roleCacheMaxStale:
			return err
		}
	}
	if !last.allowed {
		return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, backend.HintToken, "permission denied for %s: permission to get %s is required", c.Name, path)
	}
	return nil
}

func (c *roleCache) put(key [sha256.Size]byte, entry cachedRole) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.entries) >= maxCachedRoles {
		c.entries = nil
	}
	if c.entries == nil {
		c.entries = map[[sha256.Size]byte]cachedRole{}
	}
	c.entries[key] = entry
}

var errNoVoter = backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, `run "skein status" to see which nodes are down`,
	"cannot verify the token: no voter is reachable")

// askVoter asks the leader, or another voter if there is none, whether a token may get a path.
func (s *Server) askVoter(ctx context.Context, header, path string) (bool, error) {
	voter := s.Cfg.Consensus.Leader()
	if voter == "" || voter == s.Cfg.Name {
		voter = s.AnyVoter()
		if voter == "" {
			return false, errNoVoter
		}
	}
	ctx, cancel := context.WithTimeout(ctx, backend.LeaderWait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+voter+pathCaller+"?path="+url.QueryEscape(path), http.NoBody)
	if err != nil {
		return false, err
	}
	req.Header.Set("Authorization", header)
	resp, err := s.Cfg.Peers.Transport().RoundTrip(req)
	if err != nil {
		s.Log.Debug("failed to look up token role", "node", voter, "err", err)
		return false, errNoVoter
	}
	defer func() { _ = resp.Body.Close() }() // nothing left to read
	switch {
	case resp.StatusCode == http.StatusUnauthorized:
		return false, backend.Errorf(connect.CodeUnauthenticated, backend.ExitDenied, backend.HintToken, "unknown, expired or revoked token")
	case resp.StatusCode != http.StatusOK:
		return false, errNoVoter
	}
	return resp.Header.Get(headerAllowed) == "true", nil
}
