package dataplane

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// putPool takes in one AddressPool, nil if it is gone. Services that have an address of it, or had
// one, lead elsewhere.
func (m *model) putPool(name string, now *object.AddressPool, n *news, touched map[state.Key]bool) {
	n.pools = true
	first := len(m.pools) == 0
	for _, p := range []*object.AddressPool{m.pools[name], now} {
		if p == nil {
			continue
		}
		for _, u := range p.Status.Uses {
			touched[serviceNamed(u.Service)] = true
		}
	}
	if m.pools[name] = now; now == nil {
		delete(m.pools, name)
	}
	if first != (len(m.pools) == 0) { // without a pool Services are reached at the nodes' addresses
		for _, key := range m.balanced() {
			touched[key] = true
		}
	}
	for key := range touched {
		if m.services[key] == nil && m.forgotten[key] == nil {
			delete(touched, key) // it was never here
		}
	}
}

func serviceNamed(text string) state.Key {
	namespace, name, _ := strings.Cut(text, "/")
	return state.Key{Kind: object.KindService, Namespace: namespace, Name: name}
}

// uses returns the pool addresses of a Service. Like floating it omits unverified addresses, whose
// traffic may be meant for another host.
func (m *model) uses(key state.Key) []object.AddressUse {
	var out []object.AddressUse
	for _, p := range m.pools {
		for _, u := range p.Status.Uses {
			if u.Service == key.Namespace+"/"+key.Name && !u.Unverified {
				out = append(out, u)
			}
		}
	}
	return out
}

// floating are all addresses of pools that Services have, in order.
func (m *model) floating() []netip.Addr {
	out := []netip.Addr{}
	for _, p := range m.pools {
		for _, u := range p.Status.Uses {
			if !u.Unverified {
				out = append(out, u.Address)
			}
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// A share is what the log says of the addresses of pools for one node.
type share struct {
	mine   []lease.Claim         // that the node is to have
	others map[netip.Addr]uint64 // all else, with the generation by which another has it
	again  bool                  // neighbours are to be told anew where those are

	unverified map[netip.Addr]bool // of mine, those that must pass a probe first
	unprobed   map[netip.Addr]bool // of mine, those whose pool has turned probes off
}

// pooled is the share of a node.
func (m *model) pooled(node string) share {
	out := share{others: map[netip.Addr]uint64{}, unverified: map[netip.Addr]bool{}, unprobed: map[netip.Addr]bool{}}
	for _, p := range m.pools {
		for _, a := range networking.PoolAddresses(p) {
			out.others[a] = 0
		}
	}
	for _, p := range m.pools {
		for _, u := range p.Status.Uses {
			if u.Node == node {
				out.mine = append(out.mine, lease.Claim{Addr: u.Address, Generation: u.Generation})
				out.unverified[u.Address], out.unprobed[u.Address] = u.Unverified, !networking.Probed(p)
			} else {
				out.others[u.Address] = u.Generation
			}
		}
	}
	for _, c := range out.mine {
		delete(out.others, c.Addr)
	}
	for _, n := range m.nodes { // by mistake
		delete(out.others, n.addr)
	}
	return out
}
