package service

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// A pool holds the parts of an AddressPool that assign needs.
type pool struct {
	name  string
	addrs []netip.Addr
}

// A demand is a Service's or the router's request for pool addresses.
type demand struct {
	service    string       // namespace/name
	exact      []netip.Addr // specific addresses
	any        bool         // also request any one free address
	since      time.Time
	localNodes map[string]bool // nodes with a Pod of the Service; nil means any node
}

// A holder is a node that may announce pool addresses.
type holder struct {
	name     string
	eligible bool // ready, not drained and not excluded from load balancers
}

// A reply is the result of a demand.
type reply struct {
	addrs     []netip.Addr
	reason    string // why the demand was not fully met, or empty
	exhausted bool   // no address was free for demand.any
}

// A provided describes an address that a provider moves.
type provided struct {
	route      networking.AddressRoute
	translated bool
}

// An assignment is the input of assign.
type assignment struct {
	pools    []pool
	demands  []demand
	nodes    []holder
	current  []object.AddressUse
	excluded map[netip.Addr]string // addresses that must not be used, each with the reason
	failed   map[netip.Addr]bool   // addresses whose node has not renewed its lease in time
	provided map[netip.Addr]provided
	// index is the current log index. The generation of a newly allocated address starts just above
	// index. That is higher than all earlier generations of the address, because each of them
	// required a log entry.
	index uint64
}

// assign allocates addresses to Services and picks the node that announces each address. It is a
// pure function. A Service keeps its address for as long as the Service requests one, and a free
// address goes to the Service that has waited longest. A node keeps an address for as long as the
// node is eligible.
func assign(in assignment) ([]object.AddressUse, map[string]reply) {
	pools := in.pools
	demands := slices.Clone(in.demands)
	slices.SortStableFunc(demands, func(a, b demand) int { return cmp.Or(a.since.Compare(b.since), strings.Compare(a.service, b.service)) })
	offered := map[netip.Addr]bool{}
	for _, p := range pools {
		for _, a := range p.addrs {
			offered[a] = in.excluded[a] == ""
		}
	}
	before := map[netip.Addr]object.AddressUse{}
	owner := map[netip.Addr]string{}
	extra := map[string]netip.Addr{} // by Service: the address that satisfies demand.any
	for _, u := range in.current {
		i := slices.IndexFunc(demands, func(d demand) bool { return d.service == u.Service })
		before[u.Address] = u
		if i < 0 || !offered[u.Address] || owner[u.Address] != "" {
			continue
		}
		named := slices.Contains(demands[i].exact, u.Address)
		if _, ok := extra[u.Service]; !named && (!demands[i].any || ok) {
			continue
		}

		owner[u.Address] = u.Service
		if !named {
			extra[u.Service] = u.Address
		}
	}
	replies := map[string]reply{}
	for _, d := range demands { // specific requests take precedence
		r := reply{}
		for _, a := range d.exact {
			switch usedBy := owner[a]; {
			case in.excluded[a] != "":
				r.reason = in.excluded[a]
			case !offered[a]:
				r.reason = fmt.Sprintf("%s is not in any AddressPool", a)
			case usedBy != "" && usedBy != d.service:
				r.reason = fmt.Sprintf("%s is already used by %s", a, networking.AddressUser(usedBy))
			default:
				owner[a] = d.service
				r.addrs = append(r.addrs, a)
			}
		}
		replies[d.service] = r
	}
	for _, d := range demands {
		if !d.any {
			continue
		}
		r := replies[d.service]
		a, ok := extra[d.service]
		if !ok {
			a, ok = firstFree(pools, offered, owner)
		}
		if ok {
			owner[a] = d.service
			r.addrs = append(r.addrs, a)
		} else {
			r.reason = "no free address: " + poolsText(pools, in.excluded)
			r.exhausted = true
		}
		replies[d.service] = r
	}
	for _, p := range pools {
		for _, a := range p.addrs {
			if _, used := before[a]; !used && owner[a] != "" {
				before[a] = object.AddressUse{Generation: in.index, Unverified: true}
			}
		}
	}
	return place(in, before, owner), replies
}

func firstFree(pools []pool, offered map[netip.Addr]bool, owner map[netip.Addr]string) (netip.Addr, bool) {
	for _, p := range pools {
		for _, a := range p.addrs {
			if offered[a] && owner[a] == "" {
				return a, true
			}
		}
	}
	return netip.Addr{}, false
}

// poolsText explains why no address is free.
func poolsText(pools []pool, excluded map[netip.Addr]string) string {
	const maxReasons = 3
	out := make([]string, len(pools))
	for i, p := range pools {
		out[i] = fmt.Sprintf("AddressPool %s is exhausted (size %d)", p.name, len(p.addrs))
		var reasons []string
		for _, a := range p.addrs {
			if why := excluded[a]; why != "" && len(reasons) < maxReasons {
				reasons = append(reasons, why)
			}
		}
		if len(reasons) > 0 {
			out[i] += ": " + strings.Join(reasons, "; ")
		}
	}
	return strings.Join(out, ", ")
}

// place picks the node that announces each allocated address.
func place(in assignment, before map[netip.Addr]object.AddressUse, owner map[netip.Addr]string) []object.AddressUse {
	out := make([]object.AddressUse, 0, len(owner))
	for a, service := range owner {
		if service == "" {
			continue
		}
		u := before[a]
		u.Address = a
		u.Service = service
		out = append(out, u)
	}
	slices.SortFunc(out, func(a, b object.AddressUse) int { return a.Address.Compare(b.Address) })

	p := placer{assignment: in, load: map[string]int{}, translating: map[string]netip.Addr{}}
	for _, u := range out {
		if _, taken := p.translating[u.Node]; !taken && in.provided[u.Address].translated {
			p.translating[u.Node] = u.Address
		}
	}
	var moving []*object.AddressUse
	for i, u := range out {
		if !in.failed[u.Address] && slices.Contains(p.candidates(u), u.Node) {
			p.load[u.Node]++
		} else {
			moving = append(moving, &out[i])
		}
	}
	for _, u := range moving {
		p.move(u)
	}
	return out
}

// A placer tracks the addresses of each node while place runs.
type placer struct {
	assignment
	load map[string]int
	// translating holds each node's translated address. A node gets at most one, because a provider
	// refuses a second address for the same server, or detaches the first.
	translating map[string]netip.Addr
}

// eligible reports whether a node may hold an address.
func (p *placer) eligible(n holder, u object.AddressUse) bool {
	if other, taken := p.translating[n.name]; taken && other != u.Address && p.provided[u.Address].translated {
		return false
	}
	i := slices.IndexFunc(p.demands, func(d demand) bool { return d.service == u.Service })
	return n.eligible && (p.demands[i].localNodes == nil || p.demands[i].localNodes[n.name])
}

// candidates returns the eligible nodes that the address's provider is most likely to accept. A
// holder that has failed stays a candidate if there is no alternative, because it may recover.
func (p *placer) candidates(u object.AddressUse) []string {
	var names []string
	for _, n := range p.nodes {
		if p.eligible(n, u) {
			names = append(names, n.name)
		}
	}
	if len(names) < 2 {
		return names
	}

	route := p.provided[u.Address].route
	rank := func(name string) int {
		if name == u.Node && p.failed[u.Address] && !slices.Contains(route.Unroutable, name) {
			return 2*len(route.Refused) + 1 // after the refused nodes, but before those without a server
		}
		return 2 * route.Reluctance(name)
	}
	best := rank(slices.MinFunc(names, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) }))
	return slices.DeleteFunc(names, func(name string) bool { return rank(name) > best })
}

// move gives an address to the candidate with the fewest addresses, or to no node.
func (p *placer) move(u *object.AddressUse) {
	best := ""
	for _, name := range p.candidates(*u) {
		if best == "" || p.load[name] < p.load[best] {
			best = name
		}
	}
	if best == u.Node {
		return
	}

	if p.provided[u.Address].translated {
		maps.DeleteFunc(p.translating, func(_ string, a netip.Addr) bool { return a == u.Address })
		p.translating[best] = u.Address
	}
	u.Node = best
	u.Generation++
	p.load[best]++
}
