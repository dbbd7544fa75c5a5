package sites

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// maxAddresses is the maximum number of addresses in the status of an Ingress.
const maxAddresses = 100

// Addresses holds the addresses at which the router is reachable. HTTP and HTTPS differ if another
// program uses port 80 or 443 on a node. Nodes holds the addresses of all ready nodes.
type Addresses struct{ HTTP, HTTPS, Nodes []string }

// Addresses returns the Router's pool address if it has one, and otherwise the addresses of the
// nodes on which the router is serving.
func (r *Resolver) Addresses() (out Addresses) {
	pool, holder := routernet.Address(r.store)
	for _, row := range r.store.List(object.KindNode, "", "") {
		n := get[corev1.Node](r, row.Key)
		if n == nil || core.NodeCondition(n, corev1.NodeReady).Status != corev1.ConditionTrue {
			continue
		}
		if addr := networking.NodeIP(n); addr.IsValid() && len(out.Nodes) < maxAddresses {
			out.Nodes = append(out.Nodes, addr.String())
		}
		if pool.IsValid() && n.Name != holder {
			continue
		}
		addr := pool
		if !pool.IsValid() {
			addr = networking.NodeIP(n)
		}
		for tls, list := range map[bool]*[]string{false: &out.HTTP, true: &out.HTTPS} {
			if addr.IsValid() && core.RouterServes(n, tls) && len(*list) < maxAddresses {
				*list = append(*list, addr.String())
			}
		}
	}
	return out
}

// For returns the addresses at which an Ingress is reachable.
func (a *Addresses) For(report *Report) []string {
	if !report.Served {
		return nil
	}
	for _, h := range report.Hosts {
		if h.Site != nil && (h.Site.Secret != "" || h.Site.Issuer != "") {
			return a.HTTPS
		}
	}
	return a.HTTP
}

// Diagnose is like Check, but also reports the backends that NetworkPolicies prevent the router
// from reaching. These issues depend on the current Pods, so they do not affect Sites.
func (r *Resolver) Diagnose(key state.Key, ranges networking.Ranges) Report {
	report := r.check(key)
	seen := map[route.Target]bool{}
	check := func(role string, to route.Target) {
		if seen[to] {
			return
		}
		seen[to] = true
		if why := routernet.PolicyProblem(r.store, ranges, to.Namespace, to.Service, to.Port); why != "" {
			report.Issues = append(report.Issues, Issue{Problem, ReasonBlockedByPolicy, fmt.Sprintf("%s %s:%s: %s", role, to.Service, to.Port, why)})
		}
	}
	for _, h := range report.Hosts {
		for _, rule := range h.Rules {
			if rule.Problem != "" || rule.Options.Redirect != nil {
				continue
			}
			check("backend", route.Target{Namespace: rule.Namespace, Service: rule.Service, Port: rule.Port})
			if to, ok := authService(&rule.Options); ok {
				check("authentication service", to)
			}
		}
	}
	report.Issues = summarize(report.Issues)
	return report
}
