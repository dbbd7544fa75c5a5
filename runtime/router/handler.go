package router

import (
	"cmp"
	"net/http"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/skein-dev/skein/internal/network/route"
)

func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	x := &exchange{
		server:   s,
		settings: s.settings.Load(),
		w:        w,
		control:  *http.NewResponseController(w),
		in:       r,
		start:    time.Now(),
		conn:     connOf(r.Context()),
		hostName: route.HostName(r.Host),
		counters: &s.unmatched,
	}
	if r.ContentLength != 0 {
		x.body = &requestBody{x: x}
	}
	x.identifyClient()
	refusal := x.validate()
	if refusal == 0 {
		refusal = x.match()
	}
	x.counters.active.Add(1)
	defer func() {
		p := recover()
		x.finish()
		if p != nil {
			if p != http.ErrAbortHandler { //nolint:errorlint // net/http compares it the same way
				s.log.Error("request handler panicked", "panic", p, "stack", string(debug.Stack()))
			}
			panic(http.ErrAbortHandler)
		}
	}()
	switch {
	case x.answerChallenge():
	case refusal != 0:
		x.refuse(refusal)
	case x.admit():
		x.forward()
	}
}

// validate sets the request's target. It returns a status code if the request is malformed, and 0
// otherwise. The checks are needed because the HTTP/2 server accepts some values that would change
// the meaning of an HTTP/1 request line.
func (x *exchange) validate() int {
	r := x.in
	if r.Method == http.MethodConnect {
		return http.StatusMethodNotAllowed
	}
	var ok bool
	x.target, ok = parseTarget(r.RequestURI)
	if !ok || !httpguts.ValidHeaderFieldName(r.Method) || !httpguts.ValidHostHeader(r.Host) {
		return http.StatusBadRequest
	}
	return 0
}

// match selects the host, the rule and the backend. It returns a status code if the request must be
// refused, and 0 otherwise.
func (x *exchange) match() int {
	s := x.server
	in := x.in
	req := route.Request{Path: in.URL.Path, Method: in.Method, Host: in.Host, Header: in.Header, RawQuery: x.target.query}
	for {
		var h *host
		s.mu.RLock()
		h, req.Deep = s.lookup(x.conn.scope, x.hostName)
		s.mu.RUnlock()
		if h == nil {
			return http.StatusNotFound
		}
		// If a trusted proxy terminated TLS, prefer the rules for HTTPS. Those for HTTP often only
		// redirect to HTTPS, which would be a loop.
		req.TLS = x.secure || in.TLS != nil
		i := h.matcher.MatchRequest(&req)
		if i < 0 && req.TLS && in.TLS == nil {
			req.TLS = false
			i = h.matcher.MatchRequest(&req)
		}
		if i < 0 {
			x.counters = cmp.Or(h.counters[routeKey{}], x.counters)
			return http.StatusNotFound
		}
		share := h.rules[i].pick()
		s.mu.RLock()
		b := s.backends[share.backend]
		current, _ := s.lookup(x.conn.scope, x.hostName)
		s.mu.RUnlock()
		if current != h && b == nil {
			continue // an Update replaced the rule together with its backend
		}
		x.host = h
		x.rule = &h.rules[i]
		x.share = share
		x.backend = b
		x.counters = share.counters
		if h.bypassesRule(req, i, share.backend) {
			return http.StatusBadRequest
		}
		return 0
	}
}

// bypassesRule reports whether backend could interpret the path of a request that matches rule i as
// a path of another, restricted rule.
func (h *host) bypassesRule(req route.Request, i int, backend string) bool {
	restricted := func(j int) bool { return j >= 0 && j != i && h.rules[j].restricted() }
	if strings.ContainsAny(req.Path, `;\`) {
		req.Path = lenientPath(req.Path)
		if restricted(h.matcher.MatchRequest(&req)) {
			return true
		}
	}
	if !hasDotDot(req.Path) {
		return false
	}
	// Many servers do not resolve "..", and pass "/admin/../x" to their handler for "/admin/".
	before, _, _ := strings.Cut(req.Path+"/", "/../")
	req.Path = before + "/"
	j := h.matcher.MatchRequest(&req)
	return restricted(j) && slices.ContainsFunc(h.rules[j].shares, func(s share) bool { return s.backend == backend })
}

var pathParameters = regexp.MustCompile(`;[^/]*`)

// lenientPath returns the path as some servers interpret it: Java servers ignore path parameters,
// and others treat a backslash as a slash. "/x/..;/admin" must not bypass the rule for "/admin".
func lenientPath(path string) string {
	return pathParameters.ReplaceAllString(strings.ReplaceAll(path, `\`, "/"), "")
}

// admit applies the rule's options, and reports whether the request may go to the backend. If it
// may not, admit writes the response.
func (x *exchange) admit() bool {
	o := &x.rule.Options
	switch {
	case contains(o.DenyFrom, x.client), len(o.AllowFrom) > 0 && !contains(o.AllowFrom, x.client),
		len(o.DenyFrom) > 0 && !x.client.IsValid():
		x.refuse(http.StatusForbidden)
	case x.rule.Problem != "":
		x.refuseUnusable()
	case x.redirectFilter() != nil:
		x.redirectTo(x.redirectFilter())
	case !x.secure && o.RequiresHTTPS():
		x.redirectToHTTPS()
	case o.Redirect != nil && o.Redirect.KeepURI:
		x.redirect(o.Redirect.Code, strings.TrimSuffix(o.Redirect.URL, "/")+x.target.String())
	case o.Redirect != nil:
		x.redirect(o.Redirect.Code, o.Redirect.URL)
	case o.AppRoot != "" && o.AppRoot != "/" && x.target.path == "/":
		x.redirect(http.StatusFound, o.AppRoot)
	case o.CORS != nil && isPreflight(x.in):
		x.WriteHeader(http.StatusNoContent) // browsers send no credentials with a preflight request
	case x.heldBackend() != nil:
		return x.awaitRelease() && x.admit()
	case o.BasicAuth != nil && !x.authenticate(o.BasicAuth):
	case o.ForwardAuth != nil && !x.authorize():
	case o.MaxBodyBytes > 0 && x.in.ContentLength > o.MaxBodyBytes:
		x.refuse(http.StatusRequestEntityTooLarge)
	case x.share.backend == "":
		x.refuseUnusable()
	default:
		return true
	}
	return false
}

// refuseUnusable responds for a rule or a backend that is invalid. Gateway API requires status 500
// for HTTP and UNAVAILABLE for gRPC, which gRPC clients derive from status 503.
func (x *exchange) refuseUnusable() {
	if x.rule.Kind == route.KindHTTPRoute {
		x.refuse(http.StatusInternalServerError)
	} else {
		x.refuse(http.StatusServiceUnavailable)
	}
}

func (x *exchange) redirectToHTTPS() {
	if x.hostName == "" {
		x.refuse(http.StatusBadRequest)
		return
	}
	if !x.protoKnown {
		x.server.loops.observe(x.hostName, x.peer, x.target.String(), x.start)
	}
	x.redirect(http.StatusPermanentRedirect, "https://"+x.hostName+x.target.String())
}

// redirect differs from http.Redirect in that it does not clean the location.
func (x *exchange) redirect(code int, location string) {
	if code < 300 || code > 399 {
		code = http.StatusFound
	}
	x.Header().Set("Location", location)
	x.WriteHeader(code)
}

// refuse responds with a status code and its standard text only, so that nothing about the cluster
// is revealed.
func (x *exchange) refuse(code int) { http.Error(x, http.StatusText(code), code) }
