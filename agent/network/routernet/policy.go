package routernet

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
)

// PodLabels are the router's labels for NetworkPolicies, which treat the router as a Pod in
// ingress.SystemNamespace.
var PodLabels = labels.Set{"app.kubernetes.io/name": "skein-router"}

// Access decides which endpoints the router may use for the Ingresses of one namespace. The
// decision does not depend on the node, so a request gets the same result on every node.
type Access struct {
	ranges  networking.Ranges
	ingress []*object.ResolvedNetworkPolicy // the namespace's ingress policies
	// egress holds the namespace's egress policies. It is nil unless one of them selects all Pods
	// in the namespace.
	egress []*object.ResolvedNetworkPolicy
	router []*object.ResolvedNetworkPolicy // egress policies that select the router
}

// NewAccess returns the Access for a namespace. Policies that do not apply to the namespace or to
// the router are ignored.
func NewAccess(namespace string, policies []*object.ResolvedNetworkPolicy, ranges networking.Ranges) Access {
	a := Access{ranges: ranges}
	restricted := false
	for _, p := range policies {
		if p.Namespace == namespace && p.Spec.Ingress != nil && p.Spec.InProject != networking.AddsToProject {
			a.ingress = append(a.ingress, p)
		}
		if p.Spec.Egress == nil || p.Namespace != namespace && p.Namespace != ingress.SystemNamespace {
			continue
		}
		selector, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector)
		if err != nil {
			continue // validated
		}
		if p.Namespace == namespace {
			a.egress = append(a.egress, p)
			restricted = restricted || selector.Empty()
		}
		if p.Namespace == ingress.SystemNamespace && selector.Matches(PodLabels) {
			a.router = append(a.router, p)
		}
	}
	if !restricted {
		a.egress = nil
	}
	return a
}

// A Denial is the reason why the router must not use an endpoint.
type Denial struct {
	Endpoint netip.AddrPort
	// Policies lists the policies that do not allow the connection. It is empty if the address is
	// never allowed.
	Policies []*object.ResolvedNetworkPolicy
	Egress   bool // the policies restrict the client, not the endpoint
}

// reserved holds the address ranges that nodes translate or that cannot belong to a host.
var reserved = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("240.0.0.0/4")}

// Check returns nil if the router may use an endpoint. selected is true if the endpoint comes from
// the Service's selector, and false if it comes from a user-managed EndpointSlice.
func (a Access) Check(endpoint netip.AddrPort, selected bool) *Denial {
	addr := endpoint.Addr()
	if !addr.IsGlobalUnicast() || a.ranges.Services().Contains(addr) || slices.ContainsFunc(reserved, func(p netip.Prefix) bool { return p.Contains(addr) }) {
		return &Denial{Endpoint: endpoint}
	}
	if !allowsEgress(a.router, endpoint) {
		return &Denial{Endpoint: endpoint, Policies: sorted(a.router), Egress: true}
	}
	if !selected && !a.ranges.Pods().Contains(addr) && !allowsEgress(a.egress, endpoint) {
		return &Denial{Endpoint: endpoint, Policies: sorted(a.egress), Egress: true}
	}
	var isolating []*object.ResolvedNetworkPolicy
	for _, p := range a.ingress {
		named, isolated := p.Spec.Isolated[addr.String()]
		if !isolated {
			continue
		}
		if slices.ContainsFunc(*p.Spec.Ingress, func(r object.ResolvedRule) bool { return r.Router && hasPort(&r, named, endpoint.Port()) }) {
			return nil
		}
		isolating = append(isolating, p)
	}
	if isolating == nil {
		return nil
	}
	return &Denial{Endpoint: endpoint, Policies: sorted(isolating)}
}

func sorted(policies []*object.ResolvedNetworkPolicy) []*object.ResolvedNetworkPolicy {
	return slices.SortedFunc(slices.Values(policies), func(a, b *object.ResolvedNetworkPolicy) int { return strings.Compare(a.Name, b.Name) })
}

// allowsEgress reports whether a client that the policies select may connect to an endpoint.
func allowsEgress(policies []*object.ResolvedNetworkPolicy, to netip.AddrPort) bool {
	for _, p := range policies {
		if slices.ContainsFunc(*p.Spec.Egress, func(r object.ResolvedRule) bool { return AllowsEgress(&r, to) }) {
			return true
		}
	}
	return len(policies) == 0
}

// AllowsEgress reports whether an egress rule allows TCP connections to an address.
func AllowsEgress(r *object.ResolvedRule, to netip.AddrPort) bool {
	addr := to.Addr().String()
	for _, n := range r.Named {
		if n.Protocol == string(corev1.ProtocolTCP) && n.Port == int32(to.Port()) && slices.Contains(n.Peers, addr) {
			return true
		}
	}
	inBlock := func(text string) bool {
		p, err := netip.ParsePrefix(text)
		return err == nil && p.Contains(to.Addr())
	}
	return hasPort(r, nil, to.Port()) && (r.All || slices.Contains(r.Peers, addr) || slices.ContainsFunc(r.Blocks, inBlock))
}

// hasPort reports whether a rule applies to a TCP port. named resolves port names.
func hasPort(r *object.ResolvedRule, named map[string]int32, port uint16) bool {
	n := int32(port)
	return len(r.Ports) == 0 || slices.ContainsFunc(r.Ports, func(p object.ResolvedPort) bool {
		switch {
		case p.Protocol != string(corev1.ProtocolTCP):
			return false
		case p.Name != "":
			return named[p.Name] == n
		}
		return p.Port == 0 || p.Port <= n && n <= cmp.Or(p.EndPort, p.Port)
	})
}
