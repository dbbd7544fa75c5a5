package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// A forwardAuth is a compiled route.ForwardAuth.
type forwardAuth struct {
	*route.ForwardAuth
	invalid     error // if it is set, the fields below are not
	url, signIn *route.URL
	path        string // the decoded path of url
	redirect    route.Template
	removed     map[string]bool // ResponseHeaders, by foldName

	failure atomic.Pointer[authFailure] // nil if the last check succeeded
}

func compileForwardAuth(config *route.ForwardAuth) *forwardAuth {
	a := &forwardAuth{ForwardAuth: config, removed: map[string]bool{}}
	var errs [3]error
	a.url, errs[0] = route.ParseURL(config.URL)
	a.redirect, errs[1] = route.ParseTemplate(cmp.Or(config.RequestRedirect, "$request_uri"))
	if config.SignIn != "" {
		a.signIn, errs[2] = route.ParseURL(config.SignIn)
	}
	if err := cmp.Or(errs[:]...); err != nil {
		return &forwardAuth{ForwardAuth: config, invalid: fmt.Errorf("invalid configuration: %w", err)}
	}
	a.path, _ = url.PathUnescape(a.url.Path) // ParseURL has checked the escapes
	for _, name := range config.ResponseHeaders {
		a.removed[foldName(name)] = true
	}
	return a
}

// foldName maps all spellings of a header name that some server treats as equal to one. CGI, WSGI
// and PHP replace punctuation with underscores.
func foldName(name string) string {
	return http.CanonicalHeaderKey(strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' {
			return r
		}
		return '-'
	}, name))
}

// An authError is a failure to get a decision from the authentication service.
type authError struct{ error }

func (e authError) Error() string { return "forward authentication: " + e.error.Error() }

var errAuthTimeout = errors.New("the authentication service did not respond within " + forwardAuthTimeout.String())

// sentFrom marks the requests to authentication services. Such a request can return through a CDN
// or another proxy, and must not cause a further one.
const sentFrom = "skein-router"

// authorize reports whether the rule's authentication service admits the request. If it does not,
// authorize writes the response.
func (x *exchange) authorize() bool {
	a := x.rule.auth
	vars, ok := x.variables()
	if !ok {
		x.refuse(http.StatusBadRequest)
		return false
	}
	if slices.Contains(x.in.Header["X-Sent-From"], sentFrom) {
		x.refuse(http.StatusLoopDetected)
		return false
	}
	ctx := x.in.Context()
	if x.in.ProtoMajor == 1 { // the context is also canceled when the client half-closes the connection
		ctx = context.WithoutCancel(ctx)
	}
	check := &exchange{server: x.server, settings: x.settings}
	res, err := x.ask(ctx, check, vars) //nolint:bodyclose // ask closes it
	if ctx.Err() != nil {
		panic(http.ErrAbortHandler)
	}

	a.record(err, check.state)
	if err != nil {
		x.failure = authError{err}
		x.refuse(http.StatusServiceUnavailable)
		return false
	}
	x.verdict = res.Header
	switch {
	case res.StatusCode == http.StatusForbidden:
		x.refuse(http.StatusForbidden)
	case res.StatusCode != http.StatusUnauthorized:
		return true
	case a.signIn != nil && !route.IsGRPC(x.in.Header.Get("Content-Type")): // gRPC has no redirects
		x.redirect(http.StatusFound, a.signIn.Expand(vars))
	default:
		x.Header()["WWW-Authenticate"] = res.Header["Www-Authenticate"]
		x.refuse(http.StatusUnauthorized)
	}
	return false
}

// variables describes the request to the authentication service. The host is the one that selected
// the rule, in its normal form, because the service selects its own rules by that host. It reports
// false if the Host header is not a name or an address with an optional port.
func (x *exchange) variables() (*route.Variables, bool) {
	v := &route.Variables{
		Scheme: "http", Method: x.in.Method, Host: x.hostName, Authority: x.hostName, URI: x.target.String(), Client: x.client.String(),
	}
	if x.secure {
		v.Scheme = "https"
	}
	if i := strings.LastIndexByte(x.in.Host, ':'); i > strings.LastIndexByte(x.in.Host, ']') {
		if _, err := strconv.ParseUint(x.in.Host[i+1:], 10, 16); err != nil {
			return nil, false
		}
		v.Authority += x.in.Host[i:]
	}
	return v, route.IsHostName(v.Host) || strings.HasPrefix(v.Host, "[") && net.ParseIP(strings.Trim(v.Host, "[]")) != nil
}

// ask sends the request's header to the authentication service, using check as the exchange. The
// response has a status of 2xx, 401 or 403, and its body is closed.
func (x *exchange) ask(ctx context.Context, check *exchange, vars *route.Variables) (*http.Response, error) {
	a := x.rule.auth
	ctx, cancel := context.WithTimeoutCause(context.WithValue(ctx, exchangeKey{}, check), forwardAuthTimeout, errAuthTimeout)
	defer cancel()
	to, err := x.server.findAuthService(x.rule, x.host)
	for errors.Is(err, errResolving) {
		select {
		case <-ctx.Done():
			return nil, err
		case <-to.state.replaced:
		}
		to, err = x.server.findAuthService(x.rule, x.host)
	}

	check.state = to.state
	if err != nil {
		return nil, err
	}
	req := (&http.Request{
		Method: cmp.Or(a.Method, http.MethodGet), URL: &url.URL{Path: a.path}, Header: x.authHeader(vars),
		Host: cmp.Or(to.rule.Options.UpstreamHost, a.url.Authority(vars)),
	}).WithContext(ctx)
	req.Close = authenticatesConnection(req.Header) // other clients must not inherit an NTLM login
	check.ctx = ctx
	check.in = req
	check.rule = to.rule
	check.share = to.share
	check.backend = to.backend
	check.target = target{path: a.url.Path, query: a.url.Query(vars)}
	check.target.hasQuery = check.target.query != ""
	var ok bool
	if check.outbound, ok = check.outboundTarget(); !ok {
		return nil, errors.New("the path of auth-url cannot be rewritten")
	}
	check.filterRequest(req)

	check.backend.begin()
	defer check.backend.end()
	res, err := balancer{}.RoundTrip(req)
	if check.endpoint != nil {
		defer check.endpoint.release()
	}
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), withoutSource(err))
	}
	defer res.Body.Close()
	if code := res.StatusCode; code/100 != 2 && code != http.StatusUnauthorized && code != http.StatusForbidden {
		return nil, fmt.Errorf("the authentication service responded with status %d instead of 2xx, 401 or 403", code)
	}
	// Reading the body only lets the connection be reused, so it must not delay the request.
	defer time.AfterFunc(authBodyTimeout, cancel).Stop()
	_, _ = io.CopyN(io.Discard, res.Body, maxReplayBytes)
	return res, nil
}

// authHeader returns the header of the request to the authentication service.
func (x *exchange) authHeader(v *route.Variables) http.Header {
	a := x.rule.auth
	h := x.in.Header.Clone()
	for _, list := range h["Connection"] { // the backend does not get these either
		for name := range strings.SplitSeq(list, ",") {
			h.Del(strings.TrimSpace(name))
		}
	}
	for name := range h {
		// A trusted proxy is no exception, because proxies pass on the headers that they do not set.
		switch folded := foldName(name); {
		case name == "Authorization", name == "Cookie": // the service needs them, even if it replaces them
		case a.removed[folded], proxyOnly(folded), isFraming(folded), describesOriginal(folded),
			slices.Contains([]string{"Expect", "Forwarded", "Http2-Settings", "Proxy", "Proxy-Connection"}, folded),
			strings.Contains(name, "_") && !x.mayForward(name):
			delete(h, name)
		}
	}
	if _, ok := h["User-Agent"]; !ok {
		h["User-Agent"] = nil // suppresses net/http's default
	}
	for _, field := range [...][2]string{
		{"X-Original-Url", v.Scheme + "://" + v.Authority + v.URI},
		{"X-Original-Uri", v.URI},
		{"X-Original-Method", v.Method},
		{"X-Auth-Request-Redirect", a.redirect.Expand(v)},
		{"X-Forwarded-For", v.Client},
		{"X-Forwarded-Host", v.Authority},
		{"X-Forwarded-Method", v.Method},
		{"X-Forwarded-Proto", v.Scheme},
		{"X-Forwarded-Uri", v.URI},
		{"X-Real-Ip", v.Client},
		{"X-Scheme", v.Scheme},
		{"X-Sent-From", sentFrom},
	} {
		h[field[0]] = []string{field[1]}
	}
	return h
}

func describesOriginal(name string) bool {
	return strings.HasPrefix(name, "X-Original-") || name == "X-Auth-Request-Redirect"
}

// setIdentity replaces the headers that the authentication service controls in the request to the
// backend.
func (x *exchange) setIdentity(h http.Header) {
	a := x.rule.auth
	for name := range h {
		if folded := foldName(name); a.removed[folded] || !x.trusted && (describesOriginal(folded) || folded != name && proxyOnly(folded)) {
			delete(h, name)
		}
	}
	for _, name := range a.ResponseHeaders {
		if values := x.verdict.Values(name); len(values) > 0 {
			h[http.CanonicalHeaderKey(name)] = values
		}
	}
}

// addAuthCookies passes the cookies of the authentication service to the client, with a response
// that has the given status.
func (x *exchange) addAuthCookies(code int) {
	if cookies := x.verdict["Set-Cookie"]; len(cookies) > 0 && (code < http.StatusBadRequest || x.rule.auth.AlwaysSetCookie) {
		h := x.w.Header()
		h["Set-Cookie"] = append(h["Set-Cookie"], cookies...)
	}
}
