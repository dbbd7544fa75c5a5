package dataplane

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// policy computes the ingress and egress rules of the local Pods. Pods share a class if the same
// policies select them and they have the same named ports. The caller holds mu.
func (t *DataPlane) policy() loadbalancer.Policy {
	out := loadbalancer.Policy{Ingress: map[netip.Addr]loadbalancer.Class{}, Egress: map[netip.Addr]loadbalancer.Class{}}
	if !t.model.hasPolicies() {
		t.applied = out
		return out
	}

	byNamespace := map[string][]*object.ResolvedNetworkPolicy{}
	for _, key := range slices.SortedFunc(maps.Keys(t.model.policies), state.Key.Compare) {
		byNamespace[key.Namespace] = append(byNamespace[key.Namespace], t.model.policies[key])
	}

	projects := t.projectRules()
	classes := map[string]loadbalancer.Class{}
	for _, l := range t.localPods {
		ingress, egress := selecting(byNamespace[l.namespace], l)
		t.addIngress(&out, projects, classes, l, ingress)

		if limit := t.model.policies[object.EgressLimitKey(l.namespace)]; limit != nil {
			out.Egress[l.Addr] = t.model.limitedClass(classes, l, egress, limit)
		} else if len(egress) > 0 {
			out.Egress[l.Addr] = t.model.policyClass(classes, l, egress, egressRules, "out")
		}
	}
	t.applied = out
	return out
}

func (m *model) hasPolicies() bool { return len(m.policies)+len(m.projects) > 0 }

// selecting returns the policies that restrict each direction of a Pod's traffic.
func selecting(policies []*object.ResolvedNetworkPolicy, l localPod) (ingress, egress []*object.ResolvedNetworkPolicy) {
	for _, p := range policies {
		if !selectorMatches(&p.Spec.PodSelector, l.labels) {
			continue
		}
		if p.Spec.Ingress != nil {
			ingress = append(ingress, p)
		}
		if p.Spec.Egress != nil && !p.Spec.Limit {
			egress = append(egress, p)
		}
	}
	return ingress, egress
}

func ingressRules(p *object.ResolvedNetworkPolicy) []object.ResolvedRule { return *p.Spec.Ingress }

func egressRules(p *object.ResolvedNetworkPolicy) []object.ResolvedRule { return *p.Spec.Egress }

// addIngress adds what a Pod admits, given the ingress policies that select it.
func (t *DataPlane) addIngress(out *loadbalancer.Policy, projects *projectRules, classes map[string]loadbalancer.Class, l localPod, policies []*object.ResolvedNetworkPolicy) {
	project := t.model.projectOf(l)
	if project != nil && project.Spec.Isolated {
		policies = slices.DeleteFunc(policies, func(p *object.ResolvedNetworkPolicy) bool { return p.Spec.InProject == networking.PrecedesIsolation })
	}

	var own loadbalancer.Class
	if len(policies) > 0 {
		own = t.model.policyClass(classes, l, policies, ingressRules, "in")
	}

	replaces := func(p *object.ResolvedNetworkPolicy) bool { return p.Spec.InProject != networking.AddsToProject }
	switch {
	case project != nil && !slices.ContainsFunc(policies, replaces):
		out.Ingress[l.Addr] = projects.class(l, own)
		out.Watched = append(out.Watched, l.Addr)
		if !project.Spec.Isolated {
			out.Lenient = append(out.Lenient, l.Addr)
		}
	case len(policies) > 0:
		out.Ingress[l.Addr] = own
	}
}

func selectorMatches(sel *metav1.LabelSelector, set map[string]string) bool {
	match, err := metav1.LabelSelectorAsSelector(sel)
	return err == nil && match.Matches(labels.Set(set))
}

func (m *model) policyClass(cache map[string]loadbalancer.Class, l localPod, list []*object.ResolvedNetworkPolicy, rules func(*object.ResolvedNetworkPolicy) []object.ResolvedRule, direction string) loadbalancer.Class {
	var name strings.Builder
	name.WriteString(direction)
	for _, s := range list {
		name.WriteString(" " + s.Namespace + "/" + s.Name)
	}
	for _, port := range slices.Sorted(maps.Keys(l.ports)) {
		p := l.ports[port]
		name.WriteString(" " + port + "=" + p.Protocol.String() + netip.AddrPortFrom(netip.IPv4Unspecified(), p.First).String())
	}
	if c, ok := cache[name.String()]; ok {
		return c
	}
	c := loadbalancer.Class{Name: name.String()}
	for _, s := range list {
		for _, r := range rules(s) {
			c.Rules = append(c.Rules, m.convertRule(r, l)...)
			if direction == "out" {
				c.Rules = append(c.Rules, m.poolListenerRules(&r)...)
				c.Rules = append(c.Rules, m.gatewayRules(&r)...)
				c.Rules = append(c.Rules, m.apiRules(&r)...)
			}
		}
	}
	cache[c.Name] = c
	return c
}

func (m *model) convertRule(r object.ResolvedRule, l localPod) []loadbalancer.Rule {
	var out []loadbalancer.Rule
	for _, n := range r.Named {
		port := uint16(n.Port)
		out = append(out, loadbalancer.Rule{Peers: parseAddrs(n.Peers), Ports: []loadbalancer.PortRange{{Protocol: toProtocol(corev1.Protocol(n.Protocol)), First: port, Last: port}}})
	}
	rule := loadbalancer.Rule{Peers: parseAddrs(r.Peers)}
	if r.Router && !r.All {
		rule.Peers = append(rule.Peers, m.routerPeers()...)
	}
	for _, text := range r.Blocks {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() {
			rule.Nets = append(rule.Nets, p)
		}
	}
	if r.All {
		rule.Nets = anywhere
	}
	for _, p := range r.Ports {
		protocol := toProtocol(corev1.Protocol(p.Protocol))
		switch {
		case p.Name != "":
			if own, ok := l.ports[p.Name]; ok && own.Protocol == protocol {
				rule.Ports = append(rule.Ports, own)
			}
		case p.Port == 0:
			rule.Ports = append(rule.Ports, loadbalancer.PortRange{Protocol: protocol, First: 0, Last: 65535})
		default:
			rule.Ports = append(rule.Ports, loadbalancer.PortRange{Protocol: protocol, First: uint16(p.Port), Last: uint16(cmp.Or(p.EndPort, p.Port))})
		}
	}
	if len(r.Ports) > 0 && len(rule.Ports) == 0 {
		return out // the Pod has none of the named ports, so allow nothing
	}
	return append(out, rule)
}

func parseAddrs(list []string) []netip.Addr {
	var out []netip.Addr
	for _, text := range list {
		if a, err := netip.ParseAddr(text); err == nil && a.Is4() {
			out = append(out, a)
		}
	}
	return out
}
