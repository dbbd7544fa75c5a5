package sites

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// gatewayIndex holds a Model and its hosts on the shared ports.
type gatewayIndex struct {
	model   *gateway.Model
	shared  map[string][]*gateway.Host // by name, oldest Gateway first
	checked bool                       // the model was compared with the store since the last Reset
}

// Gateways returns the Gateway API objects.
func (r *Resolver) Gateways() *gateway.Model {
	index := &r.gateways
	if index.checked {
		return index.model
	}
	if model := gateway.Load(r.store, r.sealer, r.now, index.model); model != index.model {
		index.model = model
		index.shared = map[string][]*gateway.Host{}
		for _, g := range model.Gateways {
			for _, h := range g.Hosts {
				if h.Scope == "" {
					index.shared[h.Name] = append(index.shared[h.Name], h)
				}
			}
		}
	}
	index.checked = true
	return index.model
}

func (r *Resolver) sharedHosts(host string) []*gateway.Host {
	r.Gateways()
	return r.gateways.shared[host]
}

// GatewayHosts returns the hosts whose Sites on the shared ports depend on Gateways.
func (r *Resolver) GatewayHosts() []string {
	if !slices.ContainsFunc(r.Gateways().Gateways, (*gateway.Gateway).SharesPorts) {
		return nil
	}
	return append(slices.Collect(maps.Keys(r.gateways.shared)), route.AnyHost)
}

// A placement records which parts of a Gateway's host are not served.
type placement struct {
	refusal *gateway.Issue
	groups  map[*gateway.Group]*gateway.Issue
}

// addGateways adds the Gateways for a host on the shared ports to the result of its Ingresses.
//
// A Gateway claims hosts for its own namespace, and lends them to the routes that it allows. It does
// not lend a host that an Ingress serves, because a route could then bypass the Ingress's
// authentication. A route whose own namespace may use the host is always served.
func (r *Resolver) addGateways(res *resolution, host string) {
	o := r.ownership(host)
	admitted := func(namespace string) bool { return o.admitted[namespace] || r.Router().Shares(host, namespace) }
	hasIngress := res.spec != nil || o.wildcardOwner() != nil && o.wildcardOwner().ing != nil
	size := 0
	if res.spec != nil && len(r.sharedHosts(host)) > 0 {
		for i := range res.spec.Rules {
			size += encodedSize(&res.spec.Rules[i])
		}
	}
	for _, h := range r.sharedHosts(host) {
		namespace := h.Gateway.Object.Namespace
		p := &placement{groups: map[*gateway.Group]*gateway.Issue{}}
		r.placements[h] = p
		claimed := slices.ContainsFunc(o.claimants, func(e *entry) bool { return e.key == h.Gateway.Row.Key })
		if !claimed {
			p.refusal = r.unclaimed(h)
		} else if !admitted(namespace) {
			p.refusal = o.conflict(host, namespace)
		}
		used := h.Listed && p.refusal == nil
		for _, g := range h.Groups {
			switch own := g.Route.Meta.Namespace; {
			case claimed && admitted(own), p.refusal == nil && !hasIngress:
				used = used || g.Tier == 0
			default:
				p.groups[g] = cmp.Or(p.refusal, o.conflict(host, own))
			}
		}
		if !used {
			continue
		}
		if res.spec == nil {
			res.spec = &ingress.SiteSpec{Host: host, Owner: namespace, Rules: []route.Rule{}}
			if o.owner != nil {
				res.spec.Owner = o.owner.key.Namespace
			}
		}
		size = p.addTo(res.spec, h, size)
	}
	// Routers run only while a Site exists, and a Gateway needs their addresses before it has routes.
	if res.spec == nil && host == route.AnyHost {
		for _, g := range r.Gateways().Gateways {
			if g.SharesPorts() && !slices.ContainsFunc(g.Hosts, func(h *gateway.Host) bool { return h.Scope == "" }) {
				res.spec = &ingress.SiteSpec{Host: host, Rules: []route.Rule{}}
			}
		}
	}
}

// conflict explains why a namespace may not use a host.
func (o *ownership) conflict(host, namespace string) *gateway.Issue {
	owner := cmp.Or(o.owner, o.wildcardOwner())
	if w := o.wildcardOwner(); owner != nil && owner.ing == nil && w != nil && w.ing != nil {
		owner = w
	}
	for _, e := range o.claimants {
		if e.ing != nil && o.admitted[e.key.Namespace] {
			owner = e
			break
		}
	}
	by := "another namespace"
	if owner != nil {
		by = owner.noun() + " " + nameOf(owner)
	}
	return &gateway.Issue{
		Reason: ReasonHostConflict, Message: fmt.Sprintf("the rules for %s are not used, because %s has that host; %s", route.HostText(host), by, shareRemedy(host, namespace)),
		Harmless: host == route.AnyHost, // the rules still apply to the Gateway's other hosts
	}
}

// addTo adds the certificate and the admitted rules of a host to a Site. size is the encoded size of
// the Site's rules so far, and the result is the new size.
func (p *placement) addTo(spec *ingress.SiteSpec, h *gateway.Host, size int) int {
	spec.AnyDepth = h.Name != route.AnyHost && h.Name[0] == '*'
	if spec.Secret == "" && spec.Issuer == "" {
		spec.Secret = h.Secret
		spec.Issuer = h.Issuer
	}
	for _, g := range h.Groups {
		switch {
		case p.groups[g] != nil:
		case g.TooLarge || size+g.Route.Size > gateway.MaxHostBytes:
			p.groups[g] = &gateway.Issue{Reason: gateway.ReasonTooManyRules, Message: fmt.Sprintf(
				"the rules for %s are not used, because the host or the Gateway has too many rules", route.HostText(h.Name))}
		default:
			spec.Rules = append(spec.Rules, g.Rules()...)
			size += g.Route.Size
		}
	}
	return size
}

// ScopedSite returns the Site of a host on a port that its Gateway does not share.
func (r *Resolver) ScopedSite(h *gateway.Host) *ingress.SiteSpec {
	namespace := h.Gateway.Object.Namespace
	spec := &ingress.SiteSpec{Host: h.Name, Scope: h.Scope, Owner: namespace, Rules: []route.Rule{}}
	p := &placement{groups: map[*gateway.Group]*gateway.Issue{}}
	r.placements[h] = p
	p.addTo(spec, h, 0)
	if spec.Issuer == "" {
		return spec
	}
	// A host has one automatic certificate in all scopes, so its owner decides about it.
	o := r.ownership(h.Name)
	if owner := cmp.Or(o.owner, o.wildcardOwner()); owner != nil && owner.key.Namespace != namespace && !r.Router().Shares(h.Name, namespace) {
		spec.Issuer = ""
		r.gatewayIssues[h.Gateway.Row.Key] = append(r.gatewayIssues[h.Gateway.Row.Key], gateway.Issue{Reason: ReasonHostConflict, Message: fmt.Sprintf(
			"%s gets no automatic certificate, because %s %s has that host; %s", h.Name, owner.noun(), nameOf(owner), shareRemedy(h.Name, namespace))})
	} else if shared := r.resolve(h.Name).spec; shared != nil {
		spec.Issuer = cmp.Or(shared.Issuer, spec.Issuer)
	}
	return spec
}

// GatewayReports reports on the router's GatewayClasses, and on all Gateways and routes.
func (r *Resolver) GatewayReports() []*gateway.Report {
	reports := r.Gateways().Reports(&environment{Resolver: r}, r.now)
	for _, report := range reports {
		report.Issues = append(report.Issues, r.gatewayIssues[report.Row.Key]...)
	}
	return reports
}

// GatewayIssues returns the issues of a report, most severe first.
func GatewayIssues(report *gateway.Report) (out []Issue) {
	for _, issue := range report.Issues {
		level := Problem
		if issue.Harmless {
			level = Info
		}
		out = append(out, Issue{level, issue.Reason, issue.Message})
	}
	return summarize(out)
}

// environment implements gateway.Environment.
type environment struct {
	*Resolver
	addresses *Addresses
}

func (e *environment) Refusals(h *gateway.Host) (*gateway.Issue, map[*gateway.Group]*gateway.Issue) {
	if h.Scope == "" {
		e.resolve(h.Name)
	} else if e.placements[h] == nil {
		e.ScopedSite(h)
	}
	return e.placements[h].refusal, e.placements[h].groups
}

func (e *environment) load() *Addresses {
	if e.addresses == nil {
		e.addresses = new(e.Addresses())
	}
	return e.addresses
}

func (e *environment) RouterAddresses(port int32) []string {
	if port == routernet.HTTPSPort {
		return e.load().HTTPS
	}
	return e.load().HTTP
}

func (e *environment) NodeAddresses() []string { return e.load().Nodes }

func (e *environment) AddressStatus(g *gateway.Gateway) ingress.GatewayAddressStatus {
	key := state.Key{Kind: object.KindGatewayAddress, Name: ingress.GatewayAddressName(g.Object.Namespace, g.Object.Name)}
	if a := get[ingress.GatewayAddress](e.Resolver, key); a != nil && a.Spec.UID == g.Object.UID {
		return a.Status
	}
	return ingress.GatewayAddressStatus{}
}
