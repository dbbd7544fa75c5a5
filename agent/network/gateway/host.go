package gateway

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/internal/network/route"
)

// Limits on the encoded size of rules. A route without a host name is copied to every host of its
// listener, so the rules of a Gateway can be much larger than its routes.
const (
	MaxHostBytes    = 512 << 10
	maxGatewayBytes = 16 << 20
)

// ReasonTooManyRules is the reason of Issues about routes that exceed a size limit.
const ReasonTooManyRules = "TooManyRules"

// A Host is a Gateway's part of one Site.
type Host struct {
	Gateway     *Gateway
	Scope, Name string
	// Listed is true if a listener names the host. Otherwise only routes name it.
	Listed bool
	// Secret and Issuer select the certificate, as in a Site.
	Secret string
	Issuer ingress.Issuer
	Groups []*Group // in order of precedence within each tier
}

// A Group places the rules of a route in a Host, for one listener.
type Group struct {
	Route *Route
	// Tier is 0 if the route is attached to the host itself. It is higher if the route is attached
	// to a wildcard that matches the host.
	Tier int
	// TooLarge is true if the rules must be omitted, because the Gateway has too many.
	TooLarge bool

	parent   *parent
	listener *listener
}

// Rules returns the rules of the group.
func (g *Group) Rules() []route.Rule {
	rules := slices.Clone(g.Route.Rules)
	for i := range rules {
		match := &rules[i].Match
		match.Tier = g.Tier
		match.Scheme = "http"
		if g.listener.tls() {
			match.Scheme = "https"
		}
	}
	return rules
}

// placeRoutes computes the Gateway's hosts. The router serves a request from the most specific Site
// only, so each host also gets the routes for the wildcards that match it.
func (g *Gateway) placeRoutes() {
	type hostKey struct{ scope, name string }
	hosts := map[hostKey]*Host{}
	ports := map[string]map[int32]map[string]*listener{}
	for _, l := range g.open() {
		scope := g.scope(l.Port)
		if ports[scope] == nil {
			ports[scope] = map[int32]map[string]*listener{}
		}
		if ports[scope][l.Port] == nil {
			ports[scope][l.Port] = map[string]*listener{}
		}
		ports[scope][l.Port][l.host] = l
		names := slices.Collect(maps.Keys(l.attached))
		if l.host != route.AnyHost || scope != "" { // an unused listener does not take AnyHost from others
			names = append(names, l.host)
		}
		for _, name := range names {
			key := hostKey{scope, name}
			if hosts[key] == nil {
				hosts[key] = &Host{Gateway: g, Scope: scope, Name: name}
			}
			hosts[key].Listed = hosts[key].Listed || name == l.host && (name != route.AnyHost || scope != "")
		}
	}
	g.Hosts = slices.SortedFunc(maps.Values(hosts), func(a, b *Host) int { return cmp.Or(cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.Name, b.Name)) })
	var all []*Group
	for _, h := range g.Hosts {
		for _, port := range slices.Sorted(maps.Keys(ports[h.Scope])) {
			for name := range route.Hosts(h.Name) { // only the most specific listener receives a request
				if l := ports[h.Scope][port][name]; l != nil {
					h.addListener(l)
					break
				}
			}
		}
		all = append(all, h.Groups...)
	}
	// The limit applies to inherited rules first, and then to the newest routes.
	slices.SortStableFunc(all, func(a, b *Group) int { return cmp.Or(min(a.Tier, 1)-min(b.Tier, 1), a.Route.rank-b.Route.rank) })
	size := 0
	for _, group := range all {
		group.TooLarge = group.Route.Size > MaxHostBytes || size+group.Route.Size > maxGatewayBytes
		if !group.TooLarge {
			size += group.Route.Size
		}
	}
}

func (h *Host) addListener(l *listener) {
	if l.lacksCertificate() {
		return
	}
	if l.tls() {
		h.Secret, h.Issuer = l.certificateFor(h.Name)
	}
	tier := 0
	seen := map[*Route]bool{}
	for name := range route.Hosts(h.Name) {
		for _, p := range l.attached[name] {
			if !seen[p.route] {
				seen[p.route] = true
				h.Groups = append(h.Groups, &Group{Route: p.route, Tier: tier, parent: p, listener: l})
			}
		}
		tier++
	}
}
