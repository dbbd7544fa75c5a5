package gateway

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// A Route is an HTTPRoute or a GRPCRoute.
type Route struct {
	Row  *state.Row
	Kind string
	Meta *metav1.ObjectMeta
	// Rules has one rule for each match. It is empty unless a parent belongs to the router.
	Rules []route.Rule
	// Size is the encoded size of Rules in a Site. If it exceeds MaxHostBytes, Rules is incomplete.
	Size int

	rank       int // in Model.Routes
	hostnames  []gatewayv1.Hostname
	refs       []gatewayv1.ParentReference
	status     *gatewayv1.RouteStatus
	translate  func(*translator)
	parents    []*parent
	unresolved *Issue // the first invalid reference
	invalid    *Issue // the first invalid rule
	issues     []Issue
}

// A parent is a route's reference to one of the router's Gateways.
type parent struct {
	ref      gatewayv1.ParentReference
	route    *Route
	gateway  *Gateway
	rejected *Issue
}

func (m *Model) loadRoutes() {
	for row, obj := range each[gatewayv1.HTTPRoute](m, builtin.HTTPRoutes) {
		m.Routes = append(m.Routes, &Route{
			Row: row, Kind: route.KindHTTPRoute, Meta: &obj.ObjectMeta, hostnames: obj.Spec.Hostnames, refs: obj.Spec.ParentRefs,
			status: &obj.Status.RouteStatus, translate: func(t *translator) { t.httpRules(obj.Spec.Rules) },
		})
	}
	for row, obj := range each[gatewayv1.GRPCRoute](m, builtin.GRPCRoutes) {
		m.Routes = append(m.Routes, &Route{
			Row: row, Kind: route.KindGRPCRoute, Meta: &obj.ObjectMeta, hostnames: obj.Spec.Hostnames, refs: obj.Spec.ParentRefs,
			status: &obj.Status.RouteStatus, translate: func(t *translator) { t.grpcRules(obj.Spec.Rules) },
		})
	}
	slices.SortFunc(m.Routes, func(a, b *Route) int { return cmp.Or(byAge(a.Meta, b.Meta), cmp.Compare(a.Kind, b.Kind)) })
	for i, r := range m.Routes {
		r.rank = i
		m.findParents(r)
		if len(r.parents) > 0 {
			r.translate(&translator{model: m, route: r})
		}
		for _, p := range r.parents {
			p.rejected = m.attach(p)
		}
	}
}

func (m *Model) findParents(r *Route) {
	for _, ref := range r.refs {
		if text(ref.Group, gatewayv1.GroupName) != gatewayv1.GroupName || text(ref.Kind, kindGateway) != kindGateway {
			continue
		}
		key := state.Key{Kind: builtin.Gateways, Namespace: text(ref.Namespace, r.Meta.Namespace), Name: string(ref.Name)}
		if g := m.gateways[key]; g == nil {
			r.issues = append(r.issues, *newIssue(gatewayv1.RouteReasonNoMatchingParent, "gateway %s does not exist in namespace %s", key.Name, key.Namespace))
		} else if g.Ours {
			r.parents = append(r.parents, &parent{ref: ref, route: r, gateway: g})
		}
	}
}

// attach attaches a route to the listeners that a parent selects. If there are none, it returns
// the reason.
func (m *Model) attach(p *parent) *Issue {
	var selected, allowed, attached bool
	for _, l := range p.gateway.listeners {
		if p.ref.SectionName != nil && *p.ref.SectionName != l.Name || p.ref.Port != nil && *p.ref.Port != l.Port {
			continue
		}

		selected = true
		if !m.allows(p.gateway, l, p.route) {
			continue
		}
		allowed = true
		for _, host := range intersect(l.host, p.route.hostnames) {
			l.attached[host] = append(l.attached[host], p)
			attached = true
		}
	}
	switch {
	case !selected:
		return newIssue(gatewayv1.RouteReasonNoMatchingParent, "no listener has the sectionName and port of the parentRef")
	case !allowed:
		return newIssue(gatewayv1.RouteReasonNotAllowedByListeners,
			"no listener allows %ss from namespace %s; see the Gateway's allowedRoutes", p.route.Kind, p.route.Meta.Namespace)
	case !attached:
		return newIssue(gatewayv1.RouteReasonNoMatchingListenerHostname, "no listener matches the route's host names")
	}
	return nil
}

// intersect returns the hosts that both a listener and a route match.
func intersect(listenerHost string, routeHosts []gatewayv1.Hostname) (out []string) {
	if len(routeHosts) == 0 {
		return []string{listenerHost}
	}
	for _, name := range routeHosts {
		if host := string(name); covers(listenerHost, host) {
			out = append(out, host)
		} else if covers(host, listenerHost) {
			out = append(out, listenerHost)
		}
	}
	return out
}

// covers reports whether pattern matches every name that host matches.
func covers(pattern, host string) bool {
	suffix, wildcard := strings.CutPrefix(pattern, "*")
	return pattern == host || pattern == route.AnyHost || wildcard && strings.HasSuffix(host, suffix)
}
