// Package websession signs browsers in to the dashboard and protects their sessions. Agents use it
// on the client port, and "skein open" uses it on the loopback interface.
//
// A browser never holds an API token. It exchanges a single-use link for a session, and the Gate
// sends the session's requests to the API through a transport that adds the credential.
//
// Browsers send a host's cookies to all of its ports, including those of untrusted applications. A
// session therefore consists of two secrets: a cookie and a segment of the URL path. Neither is
// enough alone. The cookie is scoped to the secret path, so other ports do not receive it either.
package websession

import (
	"context"
	"embed"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

// Paths on the client port of an agent.
const (
	// PathBrowser is the prefix of the paths that a Gate serves.
	PathBrowser = "/ui/"
	// PathDashboard is the prefix of the dashboard for clients with a bearer token.
	PathDashboard = "/dashboard/"
	// PathSession verifies the caller on GET, and returns a Link as JSON on POST.
	PathSession = "/session"
)

// A Link is the response to a POST to PathSession.
type Link struct {
	Address string `json:"address"` // the node's advertised host:port
	Path    string `json:"path"`
}

// A Gate serves the paths below PathBrowser. The zero value has sessions that never expire.
type Gate struct {
	MaxAge  time.Duration // the lifetime of a session; 0 means no limit
	MaxIdle time.Duration // how long a session lasts without a request; 0 means no limit

	mu       sync.Mutex
	tickets  map[digest]*grant
	sessions map[digest]*grant
}

//go:embed static
var static embed.FS

func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	setHeaders(w.Header())
	if !sameOrigin(r) {
		writePage(w, http.StatusForbidden, pageCrossOrigin)
		return
	}
	first, rest, inSession := strings.Cut(strings.TrimPrefix(r.URL.Path, PathBrowser), "/")
	switch {
	case inSession:
		g.serveSession(w, r, first, rest)
	case first == "signin" && r.Method == http.MethodPost:
		g.signIn(w, r)
	case first == "signin":
		writePage(w, http.StatusOK, pageSignIn)
	case first == "signin.js", first == "page.css":
		http.ServeFileFS(w, r, static, "static/"+first)
	default:
		writePage(w, http.StatusUnauthorized, pageSignedOut)
	}
}

// signIn exchanges the ticket in the body for a session, and responds with the session's path.
func (g *Gate) signIn(w http.ResponseWriter, r *http.Request) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(10 * time.Second)) // if unsupported, the connection's timeouts apply
	ticket, err := io.ReadAll(io.LimitReader(r.Body, 64))
	if err != nil {
		http.Error(w, "cannot read the request", http.StatusBadRequest)
		return
	}
	id, secret, ok := g.redeem(string(ticket))
	if !ok {
		http.Error(w, "the link has expired or was already used", http.StatusUnauthorized)
		return
	}
	c := cookie(r, id) //nolint:gosec // G124: cookie sets the attributes
	c.Value = secret
	http.SetCookie(w, c)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, c.Path) // the browser may have disconnected
}

// cookie returns the cookie of a session, without a value.
func cookie(r *http.Request, id string) *http.Cookie {
	c := &http.Cookie{Name: "skein", Path: PathBrowser + id + "/", HttpOnly: true, SameSite: http.SameSiteStrictMode}
	if r.TLS != nil {
		c.Name = "__Secure-skein"
		c.Secure = true
	}
	return c
}

func (g *Gate) serveSession(w http.ResponseWriter, r *http.Request, id, path string) {
	c := cookie(r, id) //nolint:gosec // G124: cookie sets the attributes
	s := g.acquire(id, r.CookiesNamed(c.Name))
	if s == nil {
		writePage(w, http.StatusUnauthorized, pageEnded)
		return
	}
	defer g.release(s)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	r = r.WithContext(ctx)
	switch {
	case path == "signout" && r.Method == http.MethodPost:
		g.end(s)
		c.MaxAge = -1
		http.SetCookie(w, c)
		http.Redirect(w, r, PathBrowser, http.StatusSeeOther)
	case path == "shell":
		serveShell(w, r, s.transport)
	default:
		g.proxy(w, r, s, c.Path)
	}
}
