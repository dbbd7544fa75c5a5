package websession

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path"
	"strings"
)

var (
	errUnauthenticated = errors.New("the API rejected the credential")
	errNoVoter         = errors.New("no voter is reachable")
)

// proxy sends a request to the dashboard. base is the session's path.
func (g *Gate) proxy(w http.ResponseWriter, r *http.Request, s *grant, base string) {
	// Cleaning the path keeps the session's credential away from the rest of the API.
	target := PathDashboard + strings.TrimPrefix(path.Clean("/"+strings.TrimPrefix(r.URL.Path, base)), "/")
	proxy := httputil.ReverseProxy{
		Transport: s.transport, FlushInterval: -1, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL = &url.URL{Path: target, RawQuery: p.Out.URL.RawQuery}
			p.Out.Host = ""
			for name := range p.Out.Header {
				if !forwardsHeader(name) {
					delete(p.Out.Header, name)
				}
			}
		},
		ModifyResponse: func(resp *http.Response) error {
			switch status := resp.StatusCode; {
			case status == http.StatusUnauthorized:
				return errUnauthenticated
			case strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html"): // the dashboard explains its own failures
			case status == http.StatusServiceUnavailable && r.Method == http.MethodGet:
				return errNoVoter
			}
			if to := resp.Header.Get("Location"); strings.HasPrefix(to, "/") {
				resp.Header.Set("Location", base+strings.TrimLeft(to, "/"))
			}
			if resp.Header.Get("Cache-Control") != "" {
				w.Header().Del("Cache-Control")
			}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if errors.Is(err, errUnauthenticated) {
				g.end(s)
			}
			if s.ctx.Err() != nil {
				writePage(w, http.StatusUnauthorized, pageEnded)
				return
			}
			w.Header().Set("Refresh", "3")
			if errors.Is(err, errNoVoter) {
				writePage(w, http.StatusServiceUnavailable, pageNoVoter)
				return
			}
			writePage(w, http.StatusBadGateway, pageUnreachable)
		},
	}
	proxy.ServeHTTP(w, r)
}

// forwardsHeader reports whether the dashboard receives a request header. It receives none that
// holds the session's secrets or selects an identity.
func forwardsHeader(name string) bool {
	switch name {
	case "Authorization", "Cookie", "Referer", "Connection", "Upgrade", "Skein-Local-Root", "Skein-Hops":
		return false
	}
	return !strings.HasPrefix(name, "Impersonate-")
}
