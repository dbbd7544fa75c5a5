package service

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
)

// A pool is an AddressPool as far as it matters here.
type pool struct {
	name  string
	addrs []netip.Addr
}

// A demand is what a Service wants of the pools.
type demand struct {
	service string       // namespace/name
	exact   []netip.Addr // that it names
	any     bool         // one more, whichever is free
	since   time.Time
	near    map[string]bool // nodes that have a Pod for it; nil: any node will do
}

// A holder is a node that may answer at addresses.
type holder struct {
	name string
	fits bool // it is ready, stays, and lets clients in
}

// A reply is what becomes of a demand.
type reply struct {
	addrs  []netip.Addr
	reason string // why it has not all; empty if it has
}

// An assignment is the input of assign.
type assignment struct {
	pools    []pool
	demands  []demand
	nodes    []holder
	had      []object.AddressUse
	excluded map[netip.Addr]string // addresses that must not be used, each with the reason
	failed   map[netip.Addr]bool   // addresses whose node has not renewed its lease in time
	// index is the index of the log. A new use starts at the next generation above it, which exceeds
	// every earlier generation of the address because each of those took a log entry.
	index uint64
}

// assign decides which Service has which address, and which node answers for it. It is a pure
// function. A Service keeps its address as long as it requests it, and a free address goes to the
// Service that has waited longest. A node keeps an address as long as it fits.
func assign(in assignment) ([]object.AddressUse, map[string]reply) {
	pools, demands := in.pools, slices.Clone(in.demands)
	slices.SortStableFunc(demands, func(a, b demand) int { return cmp.Or(a.since.Compare(b.since), strings.Compare(a.service, b.service)) })
	offered := map[netip.Addr]bool{}
	for _, p := range pools {
		for _, a := range p.addrs {
			offered[a] = in.excluded[a] == ""
		}
	}
	before := map[netip.Addr]object.AddressUse{}
	owner := map[netip.Addr]string{}
	extra := map[string]netip.Addr{} // of those who want any
	for _, u := range in.had {
		i := slices.IndexFunc(demands, func(d demand) bool { return d.service == u.Service })
		if before[u.Address] = u; i < 0 || !offered[u.Address] || owner[u.Address] != "" {
			continue
		}
		named := slices.Contains(demands[i].exact, u.Address)
		if _, has := extra[u.Service]; !named && (!demands[i].any || has) {
			continue
		}
		if owner[u.Address] = u.Service; !named {
			extra[u.Service] = u.Address
		}
	}
	replies := map[string]reply{}
	for _, d := range demands { // who names an address goes before those who take any
		r := reply{}
		for _, a := range d.exact {
			switch who := owner[a]; {
			case in.excluded[a] != "":
				r.reason = in.excluded[a]
			case !offered[a]:
				r.reason = fmt.Sprintf("%s is in no AddressPool", a)
			case who != "" && who != d.service:
				r.reason = fmt.Sprintf("%s is the address of service %s", a, who)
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
		a, has := extra[d.service]
		if !has {
			a, has = firstFree(pools, offered, owner)
		}
		if has {
			owner[a] = d.service
			r.addrs = append(r.addrs, a)
		} else {
			r.reason = "no address is free: " + poolsText(pools, in.excluded)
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
	return place(demands, in.nodes, before, owner, in.failed), replies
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
		out[i] = fmt.Sprintf("AddressPool %s has %d, and all are taken", p.name, len(p.addrs))
		var reasons []string
		for _, a := range p.addrs {
			if why := excluded[a]; why != "" && len(reasons) < maxReasons {
				reasons = append(reasons, why)
			}
		}
		if len(reasons) > 0 {
			out[i] += " (" + strings.Join(reasons, "; ") + ")"
		}
	}
	return strings.Join(out, ", ")
}

// place says which node answers at each address that has an owner.
func place(demands []demand, nodes []holder, before map[netip.Addr]object.AddressUse, owner map[netip.Addr]string, failed map[netip.Addr]bool) []object.AddressUse {
	near := map[string]map[string]bool{}
	for _, d := range demands {
		near[d.service] = d.near
	}
	load := map[string]int{}
	fits := func(node, service string) bool {
		at := near[service]
		return (at == nil || at[node]) && slices.ContainsFunc(nodes, func(n holder) bool { return n.name == node && n.fits })
	}
	out := make([]object.AddressUse, 0, len(owner))
	for a, service := range owner {
		if service == "" {
			continue
		}
		u := before[a]
		if u.Address, u.Service = a, service; u.Node != "" && (failed[a] || !fits(u.Node, service)) {
			load[u.Node]-- // only if there is no other
		}
		load[u.Node]++
		out = append(out, u)
	}
	slices.SortFunc(out, func(a, b object.AddressUse) int { return a.Address.Compare(b.Address) })
	for i := range out {
		u := &out[i]
		if u.Node != "" && !failed[u.Address] && fits(u.Node, u.Service) {
			continue
		}
		best := ""
		for _, n := range nodes {
			if fits(n.name, u.Service) && (n.name != u.Node || !failed[u.Address]) && (best == "" || load[n.name] < load[best]) {
				best = n.name
			}
		}
		if best == "" && failed[u.Address] && fits(u.Node, u.Service) {
			continue // it may come back, and there is no other
		}
		if best != u.Node {
			u.Node = best
			u.Generation++
			load[best]++
		}
	}
	return out
}
