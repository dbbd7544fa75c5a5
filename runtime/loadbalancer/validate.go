package loadbalancer

import (
	"fmt"
	"net/netip"
	"slices"
)

// validate rejects a change that the table cannot represent, before anything is written.
func validate(c Change) error {
	for f, s := range c.Put {
		if (f.Addr.IsValid() || f.Protocol == Any) && !f.Addr.Is4() {
			return notIPv4("Service", f.Addr)
		}
		if f.Addr.IsLoopback() && !s.Relayed {
			return fmt.Errorf("port %d of %s is not relayed", f.Port, f.Addr)
		}
		if len(s.Endpoints) > MaxEndpoints {
			return fmt.Errorf("%d endpoints for port %d of %s exceed the limit of %d", len(s.Endpoints), f.Port, f.Addr, MaxEndpoints)
		}
		for _, e := range s.Endpoints {
			if !e.Addr().Is4() {
				return notIPv4("endpoint", e.Addr())
			}
		}
		if i := slices.IndexFunc(s.Sources, func(n netip.Prefix) bool { return !n.IsValid() || !n.Addr().Is4() }); i >= 0 {
			return fmt.Errorf("source range %s is not IPv4", s.Sources[i])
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
	if c.Subnets != nil {
		if err := c.Subnets.validate(); err != nil {
			return err
		}
	}
	if c.Nodes != nil {
		for _, n := range *c.Nodes {
			if !n.Is4() {
				return notIPv4("node", n)
			}
		}
	}
	if c.LocalPods != nil {
		for _, p := range *c.LocalPods {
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
	if c.Closures != nil {
		if err := c.Closures.validate(); err != nil {
			return err
		}
	}
	if c.Policy != nil {
		return validatePolicy(*c.Policy)
	}
	return nil
}

func validatePolicy(p Policy) error {
	for _, direction := range []map[netip.Addr]Class{p.Ingress, p.Egress} {
		for pod, class := range direction {
			if !pod.Is4() {
				return notIPv4("Pod", pod)
			}
			for _, r := range class.Rules {
				if i := slices.IndexFunc(r.Peers, func(a netip.Addr) bool { return !a.Is4() }); i >= 0 {
					return notIPv4("peer", r.Peers[i])
				}
				if i := slices.IndexFunc(r.Nets, func(n netip.Prefix) bool { return !n.IsValid() || !n.Addr().Is4() }); i >= 0 {
					return fmt.Errorf("network policy range %s is not IPv4", r.Nets[i])
				}
			}
		}
	}
	return nil
}

func notIPv4(kind string, a netip.Addr) error {
	return fmt.Errorf("%s address %s is not IPv4", kind, a)
}
