package loadbalancer

import (
	"fmt"
	"net/netip"
	"slices"
)

// fitting refuses what the table has no room or no form for, before anything is
// written.
func fitting(c Change) error {
	for f, s := range c.Put {
		if (f.Addr.IsValid() || f.Protocol == Any) && !f.Addr.Is4() {
			return notIPv4("Service", f.Addr)
		}
		if len(s.Endpoints) > MaxEndpoints {
			return fmt.Errorf("%d endpoints behind port %d of %s: at most %d", len(s.Endpoints), f.Port, f.Addr, MaxEndpoints)
		}
		for _, e := range s.Endpoints {
			if !e.Addr().Is4() {
				return notIPv4("endpoint", e.Addr())
			}
		}
		if i := slices.IndexFunc(s.Sources, func(n netip.Prefix) bool { return !n.IsValid() || !n.Addr().Is4() }); i >= 0 {
			return fmt.Errorf("the block %s of clients is none of IPv4", s.Sources[i])
		}
	}
	for _, f := range c.Delete {
		if f.Addr.IsValid() && !f.Addr.Is4() {
			return notIPv4("Service", f.Addr)
		}
	}
	if c.Aliases != nil {
		for _, a := range *c.Aliases {
			for _, addr := range append([]netip.Addr{a.Pod, a.Addr}, a.Sources...) {
				if !addr.Is4() {
					return notIPv4("Service alias", addr)
				}
			}
		}
	}
	if c.Nodes != nil {
		for _, n := range *c.Nodes {
			if !n.Is4() {
				return notIPv4("node", n)
			}
		}
	}
	if c.Here != nil {
		for _, p := range *c.Here {
			if !p.Addr.Is4() {
				return notIPv4("Pod", p.Addr)
			}
		}
	}
	if c.Floating != nil {
		for _, a := range *c.Floating {
			if !a.Is4() {
				return notIPv4("Service", a)
			}
		}
	}
	if c.Peers != nil {
		for _, p := range *c.Peers {
			if !p.Via.Is4() {
				return notIPv4("node", p.Via)
			}
		}
	}
	if c.Policy != nil {
		return fittingPolicy(*c.Policy)
	}
	return nil
}

func fittingPolicy(p Policy) error {
	for _, way := range []map[netip.Addr]Class{p.Ingress, p.Egress} {
		for pod, class := range way {
			if !pod.Is4() {
				return notIPv4("Pod", pod)
			}
			for _, r := range class.Rules {
				if i := slices.IndexFunc(r.Peers, func(a netip.Addr) bool { return !a.Is4() }); i >= 0 {
					return notIPv4("peer", r.Peers[i])
				}
				if i := slices.IndexFunc(r.Nets, func(n netip.Prefix) bool { return !n.IsValid() || !n.Addr().Is4() }); i >= 0 {
					return fmt.Errorf("the block %s of a policy is none of IPv4", r.Nets[i])
				}
			}
		}
	}
	return nil
}

func notIPv4(what string, a netip.Addr) error {
	return fmt.Errorf("the address %s of a %s is none of IPv4", a, what)
}
