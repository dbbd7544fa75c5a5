package networking

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Types of AddressProvider.
const (
	ProviderHetzner = "hetzner"
	ProviderWebhook = "webhook"
	ProviderProgram = "program" // the program is a setting of each voter
)

const (
	// AnnotationServer identifies a Node's server at a provider.
	AnnotationServer = "skein.dev/server"
	// AnnotationResume resumes a paused AddressPool if it is "true". The leader then removes it.
	AnnotationResume = "skein.dev/resume"
	// AddressProgram is the type of a Node address that names the node's program for routing addresses.
	AddressProgram corev1.NodeAddressType = "skein.dev/AddressProgram"
)

// maxRoutedPool is the maximum number of addresses in a pool with a provider. Each address is
// checked every minute, and Hetzner allows 3,600 requests per hour.
const maxRoutedPool = 16

// An AddressProvider routes the addresses of a pool to the nodes that hold them.
type AddressProvider struct {
	Type string `json:"type"`
	// Secret names a Secret in the system namespace. It holds the URL as well as the token, because
	// every node receives the pool.
	Secret string `json:"secret,omitempty"`
}

// An AddressRoute is what the leader last learned from the provider about an address.
type AddressRoute struct {
	Address netip.Addr `json:"address"`
	// Node is the node to which the provider routes the address. It is empty if that is unknown.
	Node  string      `json:"node,omitempty"`
	Since metav1.Time `json:"since,omitzero"` // when Node last changed
	// Error is why the last call to the provider failed. It never contains the URL or the token.
	Error        string      `json:"error,omitempty"`
	FailingSince metav1.Time `json:"failingSince,omitzero"`
	// Unroutable lists the nodes for which the provider has no server.
	Unroutable []string `json:"unroutable,omitempty"`
	// Refused lists the nodes to which the provider recently failed to move the address, oldest first.
	// It only orders the candidates, so a leader that ignores it still works.
	Refused []RouteRefusal `json:"refused,omitempty"`
}

// A RouteRefusal is a provider's failure to move an address to a node.
type RouteRefusal struct {
	Node string      `json:"node"`
	At   metav1.Time `json:"at"`
}

// Reluctance ranks a node as the holder of the address; the lowest rank is the best. If the provider
// has refused every node, the one with the oldest refusal comes first, so that each gets its turn.
func (r *AddressRoute) Reluctance(node string) int {
	if slices.Contains(r.Unroutable, node) {
		return len(r.Refused) + 1
	}
	return slices.IndexFunc(r.Refused, func(f RouteRefusal) bool { return f.Node == node }) + 1
}

// Route returns the route of an address. Its Node is empty if the pool has no such route.
func (p *AddressPool) Route(addr netip.Addr) AddressRoute {
	if i := slices.IndexFunc(p.Status.Routes, func(r AddressRoute) bool { return r.Address == addr }); i >= 0 && p.Spec.Provider != nil {
		return p.Status.Routes[i]
	}
	return AddressRoute{Address: addr}
}

// RoutedUses returns the addresses in service that depend on the pool's provider.
func (p *AddressPool) RoutedUses() []AddressUse {
	if p.Spec.Provider == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(p.Status.Uses), func(u AddressUse) bool { return u.Unverified })
}

// ResumeCommand returns the command that resumes a paused pool.
func (p *AddressPool) ResumeCommand() string {
	return "skein annotate addresspool/" + p.Name + " " + AnnotationResume + "=true"
}

// RouteProblem explains why the provider does not route an address to its holder, or could not move
// it. It returns "" if there is no problem. u must be one of the RoutedUses.
func (p *AddressPool) RouteProblem(u AddressUse) string {
	r := p.Route(u.Address)
	var text string
	switch {
	case p.Status.Paused:
		return fmt.Sprintf("%s is not routed to this cluster, because the pool was restored; to take the address from the original cluster, run %q", u.Address, p.ResumeCommand())
	case r.Error == "" && (r.Node == u.Node || u.Node == ""): // the Service or the router reports the lack of a holder
		return ""
	case r.Node == u.Node || u.Node == "":
		text = fmt.Sprintf("%s cannot fail over", u.Address)
	case r.Node == "":
		text = fmt.Sprintf("the provider has not routed %s to %s yet", u.Address, u.Node)
	default:
		text = fmt.Sprintf("the provider still routes %s to %s instead of %s", u.Address, r.Node, u.Node)
	}
	if r.Error != "" {
		text += ": " + r.Error
	}
	return text
}

// RouteLeaving describes an address that the provider has yet to move away from a node that is being
// drained, or returns "". An address that no other node can hold does not count.
func (p *AddressPool) RouteLeaving(node string) string {
	for _, u := range p.RoutedUses() {
		switch {
		case p.Status.Paused, u.Node == "":
		case u.Node == node:
			return fmt.Sprintf("%s is moving to another node", u.Address)
		case p.Route(u.Address).Node == node:
			return p.RouteProblem(u)
		}
	}
	return ""
}

// WithoutProgram returns those of nodes that could not route the pool's addresses as the leader.
func (p *AddressPool) WithoutProgram(nodes []*corev1.Node) (out []string) {
	if p.Spec.Provider == nil || p.Spec.Provider.Type != ProviderProgram {
		return nil
	}
	for _, n := range nodes {
		if n.Labels[core.LabelVoter] != "never" && !slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == AddressProgram }) {
			out = append(out, n.Name)
		}
	}
	slices.Sort(out)
	return out
}

// MissingProgramText describes the result of WithoutProgram.
func MissingProgramText(nodes []string) string {
	return "addresses cannot move while " + strings.Join(nodes, " or ") + " is the leader; set SKEIN_ADDRESS_PROGRAM to an executable file there"
}

// PauseRestored pauses a restored pool unless the cluster already routes all its addresses. The
// restore may be a rehearsal, which must not take them from the original cluster. old may be nil.
func PauseRestored(next, old *AddressPool) {
	delete(next.Annotations, AnnotationResume)
	var routed []netip.Addr
	if old != nil && old.Spec.Provider != nil && !old.Status.Paused {
		routed = PoolAddresses(old)
	}
	next.Status.Paused = next.Spec.Provider != nil && slices.ContainsFunc(PoolAddresses(next), func(a netip.Addr) bool { return !slices.Contains(routed, a) })
}

func validateProvider(p *schema.Problems, pool *AddressPool) {
	provider := pool.Spec.Provider
	if provider == nil {
		if pool.Spec.Translated {
			p.Hint("spec.translated", "add the provider that moves the addresses between the servers", "requires spec.provider")
		}
		return
	}
	if !slices.Contains([]string{ProviderHetzner, ProviderWebhook, ProviderProgram}, provider.Type) {
		p.Hint("spec.provider.type", "use hetzner, webhook or program", "unknown provider %q", schema.Clip(provider.Type))
	}
	if provider.Secret != "" {
		p.Each("spec.provider.secret", provider.Secret, validation.IsDNS1123Subdomain(provider.Secret))
	} else if provider.Type != ProviderProgram {
		p.Hint("spec.provider.secret", "name a Secret in the namespace skein-system that has the key token", "is required")
	}
	if len(PoolAddresses(pool)) > maxRoutedPool {
		p.Add("spec.addresses", "a pool with a provider can have at most %d addresses", maxRoutedPool)
	}
}

// routeHealth reports the addresses that the provider does not route to their holders.
func routeHealth(p *AddressPool, out *kind.Health) {
	var unroutable []string
	for _, u := range p.RoutedUses() {
		if problem := p.RouteProblem(u); problem != "" {
			out.Add("route "+u.Address.String(), "addresspool "+p.Name+": "+problem)
		}
		unroutable = append(unroutable, p.Route(u.Address).Unroutable...)
	}

	slices.Sort(unroutable)
	if len(unroutable) > 0 {
		out.Notes = append(out.Notes, "addresspool "+p.Name+": "+UnroutableText(slices.Compact(unroutable)))
	}
}

// UnroutableText describes the nodes for which a provider has no server.
func UnroutableText(nodes []string) string {
	return "the provider has no server with the address of " + strings.Join(nodes, " or ") + "; if there is one, set the node's annotation " + AnnotationServer + " to its name or ID"
}

func explainPool(e *kind.Explanation, p *AddressPool, from kind.Facts) {
	e.State = fmt.Sprintf("AddressPool %s has %d of %d addresses in use.", p.Name, len(p.Status.Uses), len(PoolAddresses(p)))
	for _, u := range p.Status.Uses {
		title := fmt.Sprintf("%s belongs to %s and is held by %s", u.Address, AddressUser(u.Service), kind.OrNone(u.Node))
		var lines []string
		if p.Spec.Provider != nil && !u.Unverified {
			lines = explainRoute(e, p, u)
		}
		e.Add("address", e.Now, title, lines...)
	}
	for _, c := range p.Status.Conflicts {
		e.Add("conflict", c.Seen.Time, c.String())
	}
	var nodes []*corev1.Node
	for _, obj := range from.All("Node") {
		nodes = append(nodes, obj.(*corev1.Node))
	}
	if lacking := p.WithoutProgram(nodes); len(lacking) > 0 {
		e.Add("program", e.Now, "A node has no program", "The "+MissingProgramText(lacking)+".")
	}
}

func explainRoute(e *kind.Explanation, p *AddressPool, u AddressUse) (lines []string) {
	r := p.Route(u.Address)
	if r.Node != "" {
		lines = append(lines, fmt.Sprintf("The provider (%s) routed it to %s at %s.", p.Spec.Provider.Type, r.Node, e.When(r.Since.Time)))
	}
	if problem := p.RouteProblem(u); problem != "" {
		lines = append(lines, "Problem: "+problem)
	}
	if !r.FailingSince.IsZero() {
		lines = append(lines, "Calls have failed since "+e.When(r.FailingSince.Time)+". The leader keeps retrying.")
	}
	for _, f := range r.Refused {
		lines = append(lines, fmt.Sprintf("The provider failed to route it to %s at %s, so other nodes are preferred.", f.Node, e.When(f.At.Time)))
	}
	if len(r.Unroutable) > 0 {
		lines = append(lines, "Note: "+UnroutableText(r.Unroutable))
	}
	return lines
}
