package api

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
)

// Page is a plain HTTP endpoint that the agent serves alongside the RPCs.
type Page struct {
	Path    string       // an http.ServeMux pattern
	Role    backend.Role // the minimum role required
	Leader  bool         // served by the leader instead of the receiving agent
	Handler http.Handler
}

// classify classifies a request for a page or an RPC.
func (s *Server) classify(r *http.Request) call {
	needsLeader := r.URL.Path == pathCaller
	for _, p := range s.pages {
		needsLeader = needsLeader || p.Leader && p.Path == r.URL.Path
	}
	if needsLeader {
		return call{verb: read}
	}
	return connectCall(r)
}

// registerPage registers p on mux behind a role check.
func (s *Server) registerPage(mux *http.ServeMux, p Page) {
	mux.HandleFunc(p.Path, func(w http.ResponseWriter, r *http.Request) {
		ctx, err := s.verifyCaller(r)
		if err == nil {
			err = backend.RequireRole(ctx, p.Role)
		}
		if err != nil {
			_ = connecthttp.NewErrorWriter().Write(w, r, s.Translate(ctx, p.Path, err)) // the client may have disconnected
			return
		}
		p.Handler.ServeHTTP(w, r.WithContext(ctx))
	})
}

// pathCaller is the endpoint at which other agents look up the role of a token.
const pathCaller = "/caller"

// serveCallerRole responds with the role of the token that another agent has passed on.
func (s *Server) serveCallerRole(w http.ResponseWriter, r *http.Request) {
	c := backend.CallerFrom(r.Context())
	if c.Unverified {
		s.unavailable(w, r, "cannot verify the token without a leader")
		return
	}
	_, _ = io.WriteString(w, c.Role.String()) // the peer may have disconnected
}

// A cached role is normally used for roleCacheTTL. If no voter responds, it is used for up to
// roleCacheMaxStale, because metrics matter most when nodes are down.
const (
	roleCacheTTL      = 30 * time.Second
	roleCacheMaxStale = 10 * time.Minute
	maxCachedRoles    = 64
)

// roleCache caches the roles that voters reported for tokens this agent cannot verify.
type roleCache struct {
	mu      sync.Mutex
	entries map[[sha256.Size]byte]cachedRole // by hash of the Authorization header
}

type cachedRole struct {
	role backend.Role
	at   time.Time
}

// verifyCaller returns a context that carries the caller's role, asking a voter if necessary.
func (s *Server) verifyCaller(r *http.Request) (context.Context, error) {
	ctx := r.Context()
	c := backend.CallerFrom(ctx)
	if !c.Unverified {
		return ctx, nil
	}
	header := r.Header.Get("Authorization")
	key, now := sha256.Sum256([]byte(header)), s.Cfg.Now()
	s.roles.mu.Lock()
	last, known := s.roles.entries[key]
	s.roles.mu.Unlock()
	if !known || now.Sub(last.at) > roleCacheTTL {
		role, err := s.askRole(ctx, header)
		switch {
		case err == nil:
			last = cachedRole{role, now}
			s.roles.put(key, last)
		case !backend.HasCode(err, connect.CodeUnavailable), !known, now.Sub(last.at) > roleCacheMaxStale:
			return ctx, err
		}
	}
	c.Role, c.Unverified = last.role, false
	return backend.WithCaller(ctx, c), nil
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

// askRole asks the leader, or another voter if there is none, for the role of a token.
func (s *Server) askRole(ctx context.Context, header string) (backend.Role, error) {
	voter := s.Cfg.Consensus.Leader()
	if voter == "" || voter == s.Cfg.Name {
		if voter = s.AnyVoter(); voter == "" {
			return backend.RoleNone, errNoVoter
		}
	}
	ctx, cancel := context.WithTimeout(ctx, backend.LeaderWait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+voter+pathCaller, http.NoBody)
	if err != nil {
		return backend.RoleNone, err
	}
	req.Header.Set("Authorization", header)
	resp, err := s.Cfg.Peers.Transport().RoundTrip(req)
	if err != nil {
		s.Log.Debug("failed to look up token role", "node", voter, "err", err)
		return backend.RoleNone, errNoVoter
	}
	defer func() { _ = resp.Body.Close() }() // nothing left to read
	role, err := io.ReadAll(io.LimitReader(resp.Body, 16))
	switch {
	case resp.StatusCode == http.StatusUnauthorized:
		return backend.RoleNone, backend.Errorf(connect.CodeUnauthenticated, backend.ExitDenied, backend.HintToken, "unknown, expired or revoked token")
	case resp.StatusCode != http.StatusOK, err != nil:
		return backend.RoleNone, errors.Join(errNoVoter, err)
	}
	return backend.ParseRole(string(role)), nil
}
