package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
)

// An authFailure is a routestats.AuthFailure, merged over the nodes that report one for an Ingress.
type authFailure struct {
	routestats.AuthFailure
	nodes []string
}

// persistent reports whether the failure is more than a few failed requests.
func (f *authFailure) persistent() bool { return f.Requests == 0 || f.Requests >= minRouteFailures }

// authFailures returns one failure for each Ingress, among those for which keep returns true.
func (s *routerSet) authFailures(keep func(*routestats.AuthFailure) bool) (out []*authFailure) {
	for _, n := range s.nodes {
		for _, f := range n.stats.AuthFailures {
			if !keep(&f) {
				continue
			}
			i := slices.IndexFunc(out, func(other *authFailure) bool { return other.Namespace == f.Namespace && other.Ingress == f.Ingress })
			if i < 0 {
				out = append(out, &authFailure{f, []string{n.node.Name}})
				continue
			}
			if f.Requests == 0 {
				out[i].AuthFailure = f
			} else if out[i].Requests > 0 {
				out[i].Requests += f.Requests
			}
			out[i].nodes = slices.Compact(append(out[i].nodes, n.node.Name))
		}
	}
	return out
}

// authProblems describes the Ingresses whose requests fail because of their authentication service.
func (s *routerSet) authProblems() (problems []Problem) {
	for _, f := range s.authFailures(func(*routestats.AuthFailure) bool { return true }) {
		key := (state.Key{Kind: object.KindIngress, Namespace: f.Namespace, Name: f.Ingress})
		if f.persistent() {
			problems = append(problems, objectProblem(key, "authentication", fmt.Sprintf("%s: requests for %s%s get status 503 on %s: %s",
				routingName(key), f.Host, f.Path, listNames(f.nodes), f.Error)))
		}
	}
	return problems
}

// checkAuth reports the failures of the authentication services of a target's rules.
func (c *siteChecker) checkAuth(t *siteTarget, rules []route.Rule) {
	failures := c.routers.authFailures(func(f *routestats.AuthFailure) bool {
		return f.Host == t.site.Host && slices.ContainsFunc(rules, func(r route.Rule) bool {
			return r.Options.ForwardAuth != nil && r.Path == f.Path && r.Namespace == f.Namespace && r.Ingress == f.Ingress
		})
	})
	for _, f := range failures[:min(len(failures), maxSameChecks)] {
		result := checkWarning
		if f.persistent() && c.thorough { // for a caller that is waiting, the service may still be starting
			result = checkProblem
		}
		check := t.add("login", result, "requests for %s get status 503 on %s: %s", cmp.Or(f.Path, "the default backend"), listNames(f.nodes), f.Error)
		check.Hint = fmt.Sprintf(`check the authentication service, or run "skein -n %s edit ingress/%s" to change auth-url`, f.Namespace, f.Ingress)
	}
	if len(failures) == 0 {
		c.checkAuthHost(t, rules)
	}
}

// checkAuthHost reports an auth-url of the form SERVICE.NAMESPACE that is not a domain either. The
// routers report that too, but only to a thorough check and after their own lookups.
func (c *siteChecker) checkAuthHost(t *siteTarget, rules []route.Rule) {
	if len(rules) == 0 || c.Cfg.LookupIP == nil {
		return
	}

	// A target has one rule, or the rules of one Ingress, which have the same auth-url.
	a, ok := c.resolver.AmbiguousAuthHost(&rules[0])
	if !ok || len(c.resolveName(context.Background(), a.Host)) > 0 { // resolveName has its own timeout
		return
	}

	check := t.add("login", checkProblem, "requests get status 503, because %s in auth-url does not resolve as an outside domain", a.Host)
	check.Hint = "for a Service in namespace " + a.Namespace + ", change auth-url to " + a.URL
}
