package dataplane

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

var errLimitPending = errors.New("the isolation of the Pod's project is not in effect yet")

// isCopy reports whether a namespace is a copy of another project.
func (m *model) isCopy(namespace string) bool {
	return m.policies[object.EgressLimitKey(namespace)] != nil
}

// checkLimit returns an error if the node has received a namespace's egress limit, but has not applied
// it. The node receives the limit before the namespace's Pods, but processes both independently.
func (t *DataPlane) checkLimit(namespace string) error {
	if _, limited := t.cfg.Replica.Store().Get(object.EgressLimitKey(namespace)); !limited {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if !t.model.isCopy(namespace) {
		return errLimitPending
	}

	return nil
}

// limitedClass returns the egress class of a Pod that the policies select, within its namespace's limit.
func (m *model) limitedClass(cache map[string]loadbalancer.Class, l localPod, policies []*object.ResolvedNetworkPolicy, limit *object.ResolvedNetworkPolicy) loadbalancer.Class {
	egress := func(p *object.ResolvedNetworkPolicy) []object.ResolvedRule { return *p.Spec.Egress }
	if len(policies) == 0 {
		return m.policyClass(cache, l, []*object.ResolvedNetworkPolicy{limit}, egress, "out")
	}

	own := m.policyClass(cache, l, policies, egress, "out")
	class := loadbalancer.Class{Name: own.Name + " limited"}
	if known, ok := cache[class.Name]; ok {
		return known
	}

	for _, resolved := range egress(limit) {
		for _, allowed := range m.convertRule(resolved, l) {
			for _, rule := range own.Rules {
				class.Rules = append(class.Rules, intersect(rule, allowed))
			}
		}
	}
	cache[class.Name] = class

	return class
}

// intersect returns rule without the addresses that limit does not allow. It ignores the ports of limit.
func intersect(rule, limit loadbalancer.Rule) loadbalancer.Rule {
	out := loadbalancer.Rule{Ports: rule.Ports}

	for _, addr := range slices.Concat(rule.Peers, limit.Peers) {
		if allowsAddr(rule, addr) && allowsAddr(limit, addr) {
			out.Peers = append(out.Peers, addr)
		}
	}
	slices.SortFunc(out.Peers, netip.Addr.Compare)
	out.Peers = slices.Compact(out.Peers)

	for _, a := range rule.Nets {
		for _, b := range limit.Nets {
			switch {
			case !a.Overlaps(b):
			case a.Bits() >= b.Bits():
				out.Nets = append(out.Nets, a)
			default:
				out.Nets = append(out.Nets, b)
			}
		}
	}

	return out
}

func allowsAddr(rule loadbalancer.Rule, addr netip.Addr) bool {
	return slices.Contains(rule.Peers, addr) || slices.ContainsFunc(rule.Nets, func(net netip.Prefix) bool { return net.Contains(addr) })
}
