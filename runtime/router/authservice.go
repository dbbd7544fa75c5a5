package router

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
)

// An authService is where the requests to an authentication service go.
type authService struct {
	rule    *rule // holds the options for the request
	share   *share
	backend *backend
	state   *backendState // may be set even if the service cannot be used
}

var errResolving = errors.New("the host of auth-url has not been resolved yet")

// The rules for requests that go directly to a backend.
var (
	directRule    = &rule{Rule: &route.Rule{}}
	directTLSRule = &rule{Rule: &route.Rule{Options: route.Options{Protocol: route.HTTPS}}}
	directShare   = &share{}
)

// findAuthService returns the authentication service of r, which is a rule of own. The result
// depends only on the configuration, never on a request.
func (s *Server) findAuthService(r *rule, own *host) (authService, error) {
	a := r.auth
	switch {
	case a.invalid != nil:
		return authService{}, a.invalid
	case a.url.Host == "":
		return s.servedAuthService(r, own, own)
	}
	s.mu.RLock()
	b := s.backends[a.Target.Backend()]
	// Only the exact name counts. A wildcard or the rules without a host could also match a
	// service outside the cluster, and their backends may respond with 200 to anything.
	served := s.hosts[a.url.Host]
	s.mu.RUnlock()
	if b == nil {
		return authService{}, errors.New("the authentication service is not configured yet")
	}
	to := authService{rule: directRule, share: directShare, backend: b, state: b.state.Load()}
	if a.url.Scheme == "https" {
		to.rule = directTLSRule
	}
	outside := to.state.outside
	if outside == nil {
		return to, to.checkEndpoints(a.Target)
	}
	if served != nil && (a.Target.Port == "80" || a.Target.Port == "443") {
		// Any namespace can claim an unused host. Its rules must not replace a service that DNS
		// locates elsewhere.
		i := served.matcher.MatchRequest(a.request())
		if served == own || i >= 0 && served.rules[i].Namespace == r.Namespace || !outside.Pending && !outside.Elsewhere {
			return s.servedAuthService(r, own, served)
		}
	}
	switch {
	case outside.Pending:
		return to, errResolving
	case len(to.state.endpoints) == 0:
		return to, fmt.Errorf("the router cannot connect to %s: %s", a.url.Host, outside.Problem)
	}
	return to, nil
}

// request returns the request that selects the rule for the authentication service.
func (a *forwardAuth) request() *route.Request {
	return &route.Request{Path: a.path, Method: http.MethodGet, Host: a.url.Host, TLS: a.url.Scheme != "http"}
}

// servedAuthService returns the backend of the rule of h that matches the URL of r's authentication
// service. The request does not pass through a listener, so it cannot loop.
func (s *Server) servedAuthService(r *rule, own, h *host) (authService, error) {
	path := r.auth.url.Path
	i := h.matcher.MatchRequest(r.auth.request())
	if i < 0 {
		return authService{}, fmt.Errorf("no rule of the host in auth-url matches %s", path)
	}
	to := authService{rule: &h.rules[i]}
	to.share = to.rule.pick()
	o := &to.rule.Options
	reason := ""
	switch {
	case o.ForwardAuth != nil || o.BasicAuth != nil:
		reason = "requires authentication itself"
	case to.rule.Problem != "" || to.share.backend == "" || o.Redirect != nil || to.rule.Filters.Redirect != nil || to.share.Filters.Redirect != nil:
		reason = "is unusable or redirects"
	case to.rule.restricted() && to.rule.Namespace != r.Namespace:
		reason = "restricts its clients and is in another namespace"
	case h == own && (to.rule.Type == route.Default || to.rule.Path == "/"):
		// Many applications respond with 200 to any path, which would admit every client.
		reason = "is the host's rule for all other paths"
	}
	if reason != "" {
		return authService{}, fmt.Errorf("the rule that matches the path %s of auth-url %s; "+
			"route that path to the authentication service in an Ingress of its own, or name the Service in auth-url", path, reason)
	}
	s.mu.RLock()
	to.backend = s.backends[to.share.backend]
	s.mu.RUnlock()
	if to.backend == nil {
		return authService{}, errors.New("the authentication service is not configured yet")
	}
	to.state = to.backend.state.Load()
	if to.rule.Namespace != r.Namespace { // errors are shown to the users of r's namespace
		return to, to.checkEndpoints(route.Target{Service: "for " + path})
	}
	return to, to.checkEndpoints(to.share.Target)
}

func (to authService) checkEndpoints(target route.Target) error {
	if len(to.state.endpoints) == 0 && !to.state.wakeable {
		return fmt.Errorf("the authentication service %s has no ready endpoints that the router may use", target.Service)
	}
	return nil
}

// An authFailure describes the checks that have failed since the last one that succeeded.
type authFailure struct {
	count int
	err   error
	at    time.Time
	state *backendState // nil if no backend was found
}

// relevant reports whether f, which may be nil, is recent and its backend is unchanged.
func (f *authFailure) relevant(current *backendState) bool {
	return f != nil && f.state == current && time.Since(f.at) < recentWindow
}

// record notes the result of a check.
func (a *forwardAuth) record(err error, state *backendState) {
	for {
		last := a.failure.Load()
		var next *authFailure
		if err != nil {
			next = (&authFailure{1, err, time.Now(), state})
			if last.relevant(state) {
				next.count += last.count
			}
		}
		if next == last || a.failure.CompareAndSwap(last, next) {
			return
		}
	}
}

// appendAuthFailures appends the rules of a host whose authentication service cannot be used, or
// has failed its latest checks.
func (s *Server) appendAuthFailures(all []routestats.AuthFailure, name string, h *host) []routestats.AuthFailure {
	for i := range h.rules {
		r := &h.rules[i]
		if r.auth == nil {
			continue
		}
		to, err := s.findAuthService(r, h)
		f := routestats.AuthFailure{Host: name, Path: r.Path, Namespace: r.Namespace, Ingress: r.Ingress}
		if last := r.auth.failure.Load(); err == nil && last.relevant(to.state) {
			err = last.err
			f.Requests = last.count
		}
		if err != nil && !errors.Is(err, errResolving) {
			f.Error = printable(err.Error(), 400)
			all = append(all, f)
		}
	}
	return all
}
