package api

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/dashboard"
	"github.com/skein-dev/skein/agent/api/dashboard/terminal"
	"github.com/skein-dev/skein/internal/protocol/websession"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Limits on the browser sessions of a node. A session also ends with its token.
const (
	sessionMaxAge  = 12 * time.Hour
	sessionMaxIdle = time.Hour
)

// dashboardCall classifies a request for the dashboard. Like an RPC, it is served by the leader, or
// by a voter if there is none.
func dashboardCall(r *http.Request) call {
	switch {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		return call{verb: write}
	case r.Header.Get("Accept") == "text/event-stream":
		return call{verb: follow, immediate: true}
	case r.URL.Path == websession.PathDashboard+dashboard.PathDownload:
		return call{verb: podAccess} // as for "skein cp"
	}
	return call{verb: read, immediate: true}
}

// lazyDashboard returns the handler for websession.PathDashboard. It loads nothing before the first
// request.
func (s *Server) lazyDashboard() http.Handler {
	pages := sync.OnceValue(func() http.Handler {
		return http.StripPrefix(strings.TrimSuffix(websession.PathDashboard, "/"), terminal.WithFiles(s.newDashboard()))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if backend.CallerFrom(r.Context()).Unverified {
			s.noDashboard(w, r)
			return
		}
		pages().ServeHTTP(w, r)
	})
}

func (s *Server) noDashboard(w http.ResponseWriter, r *http.Request) {
	s.unavailable(w, r, "no voter that can verify the token is reachable")
}

// registerSessions adds the endpoint for "skein open" to mux. A session calls api, the handler that
// mux belongs to, with the credential of the request that created its link.
func (s *Server) registerSessions(mux *http.ServeMux, api http.Handler) {
	transport := func(r *http.Request) http.RoundTripper { return inProcess{api, r.Header.Get("Authorization")} }
	mux.HandleFunc("GET "+websession.PathSession, func(w http.ResponseWriter, r *http.Request) { verifyCaller(w, r, transport(r)) })
	mux.HandleFunc("POST "+websession.PathSession, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Impersonate-User") != "" { // the session would have the impersonator's permissions
			http.Error(w, "a session cannot impersonate a user", http.StatusBadRequest)
			return
		}
		if name, ok := verifyCaller(w, r, transport(r)); ok {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Cache-Control", "no-store")
			path := s.browsers.NewLink(name, transport(r))
			_ = json.NewEncoder(w).Encode(websession.Link{Address: s.Cfg.Cluster.Advertise().String(), Path: path})
		}
	})
}

// verifyCaller returns the caller's verified name, or responds with an error. If this agent cannot
// verify the token, it makes a call that every user may make.
func verifyCaller(w http.ResponseWriter, r *http.Request, transport http.RoundTripper) (name string, ok bool) {
	if c := backend.CallerFrom(r.Context()); !c.Unverified {
		return c.Name, true
	}
	client := connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, "http://localhost"))
	resp, err := skeinv1connect.NewClusterServiceClient(client).ReviewAccess(r.Context(), &skeinv1.ReviewAccessRequest{})
	switch {
	case err == nil:
		return resp.GetName(), true
	case connect.CodeOf(err) == connect.CodeUnauthenticated:
		http.Error(w, "unknown, expired or revoked token", http.StatusUnauthorized)
	default:
		backend.RespondUnavailable(w, "cannot verify the token: no voter is reachable")
	}
	return "", false
}

// withBrowsers serves the requests of browsers, which have a session instead of a token, and passes
// all others to next.
func (s *Server) withBrowsers(next http.Handler) http.Handler {
	browsers := withBodyTimeout(s.browsers)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(r.URL.Path, websession.PathBrowser):
			browsers.ServeHTTP(w, r)
		case r.URL.Path == "/" && r.Header.Get("Sec-Fetch-Dest") == "document":
			http.Redirect(w, r, websession.PathBrowser, http.StatusSeeOther)
		default:
			next.ServeHTTP(w, r)
		}
	})
}
