package projectnetworks

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// A claim is the place of a service on a network.
type claim struct {
	namespace, service, network string
	requested, current          netip.Addr
	running                     bool // the service has Pods on the network
}

// allocate returns the sorted addresses of each namespace's services. A service keeps its address while it
// is stopped, because configuration files may name it.
func allocate(projects []*projectnetwork.ProjectNetwork, docker []*projectnetwork.DockerNetwork, members map[string][]composenet.Member, isCopy func(string) bool) map[string][]composenet.Address {
	subnets := projectnetwork.Subnets(projects, docker, isCopy)
	byScope := map[projectnetwork.Scope][]claim{}
	for _, p := range projects {
		for _, c := range claimsOf(p, members[p.Namespace]) {
			scope := projectnetwork.ScopeOf(c.network, p.Namespace, isCopy(p.Namespace))
			byScope[scope] = append(byScope[scope], c)
		}
	}

	out := map[string][]composenet.Address{}
	for scope, subnet := range subnets {
		for c, addr := range assign(subnet, byScope[scope]) {
			out[c.namespace] = append(out[c.namespace], composenet.Address{Network: c.network, Service: c.service, Address: addr})
		}
	}
	for _, list := range out {
		slices.SortFunc(list, func(a, b composenet.Address) int {
			return cmp.Or(cmp.Compare(a.Network, b.Network), cmp.Compare(a.Service, b.Service))
		})
	}
	return out
}

// claimsOf returns the claims of a project, sorted by service.
func claimsOf(p *projectnetwork.ProjectNetwork, members []composenet.Member) []claim {
	claims := map[claim]*claim{}
	at := func(service, network string) *claim {
		key := claim{namespace: p.Namespace, service: service, network: network}
		if claims[key] == nil {
			claims[key] = new(key)
		}
		return claims[key]
	}

	for _, n := range p.Spec.Networks {
		for service, addr := range n.Addresses {
			at(service, n.Name).requested = addr
		}
	}
	for _, m := range members {
		for _, network := range m.Networks {
			at(m.Service, network).running = true
		}
	}
	for _, a := range p.Status.Addresses {
		at(a.Service, a.Network).current = a.Address
	}

	var out []claim
	for _, c := range claims {
		if c.running || p.Spec.Network(c.network) != nil {
			out = append(out, *c)
		}
	}
	slices.SortFunc(out, func(a, b claim) int { return cmp.Compare(a.service, b.service) })
	return out
}

// A pool hands out the addresses of a subnet.
type pool struct {
	projectnetwork.Subnet
	given map[claim]netip.Addr
	taken map[netip.Addr]bool
}

// assign returns the addresses of the claims on one subnet. If that is full, some claims have none.
func assign(subnet projectnetwork.Subnet, claims []claim) map[claim]netip.Addr {
	last := lastAddr(subnet.Prefix)
	p := pool{Subnet: subnet, given: map[claim]netip.Addr{}, taken: map[netip.Addr]bool{subnet.Prefix.Addr(): true, subnet.Gateway: true, last: true}}

	for _, c := range claims {
		if c.requested == c.current {
			p.give(c, c.requested)
		}
	}
	for _, c := range claims {
		p.give(c, c.requested)
	}

	for _, addr := range subnet.Reserved {
		p.taken[addr] = true
	}
	for _, c := range claims {
		p.give(c, c.current)
	}

	// Docker allocates from the start of the subnet, so new addresses come from its end.
	next := last
	for _, c := range claims {
		for c.running && !p.given[c].IsValid() && subnet.Prefix.Contains(next) {
			p.give(c, next)
			next = next.Prev()
		}
		if c.running && !p.given[c].IsValid() {
			p.reclaim(c, claims)
		}
	}
	return p.given
}

// give does nothing if the claim has an address, or if addr is not available.
func (p *pool) give(c claim, addr netip.Addr) {
	if !p.given[c].IsValid() && p.Prefix.Contains(addr) && !p.taken[addr] {
		p.given[c] = addr
		p.taken[addr] = true
	}
}

// reclaim gives c the address of a stopped service that has not requested it, if there is one.
func (p *pool) reclaim(c claim, claims []claim) {
	for _, other := range claims {
		if addr := p.given[other]; addr.IsValid() && !other.running && addr != other.requested {
			delete(p.given, other)
			p.given[c] = addr
			return
		}
	}
}

func lastAddr(p netip.Prefix) netip.Addr {
	b := p.Addr().As4()
	for bit := p.Bits(); bit < 32; bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	return netip.AddrFrom4(b)
}
