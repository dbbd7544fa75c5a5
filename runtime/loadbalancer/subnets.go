package loadbalancer

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// Subnets makes local Pods see their peers at other addresses than the real ones. Policies still see the
// real addresses, because sources are translated after the filter chains.
type Subnets struct {
	// Host maps the addresses to which the host's programs connect to frontends of protocol Any.
	Host map[netip.Addr]netip.Addr
	// Sources has the address from which the connections between two ends appear to come. The server is a
	// local Pod or an address of the host. An entry overrides Alias.Sources.
	Sources map[Ends]netip.Addr
	// Gateways has, for a local Pod, the address from which all other connections of nodes and Pods appear
	// to come.
	Gateways map[netip.Addr]netip.Addr
}

// Ends are the real addresses of a connection.
type Ends struct{ Client, Server netip.Addr }

func (s *Subnets) validate() error {
	var all []netip.Addr
	for _, addrs := range []map[netip.Addr]netip.Addr{s.Host, s.Gateways} {
		for from, to := range addrs {
			all = append(all, from, to)
		}
	}
	for ends, source := range s.Sources {
		all = append(all, ends.Client, ends.Server, source)
	}

	if i := slices.IndexFunc(all, func(a netip.Addr) bool { return !a.Is4() }); i >= 0 {
		return notIPv4("subnet", all[i])
	}
	return nil
}

// subnetRules adds the rules for Alias.Sources and Subnets. They must precede the other translations of
// source addresses.
func (l *layout) subnetRules(c *nftables.Conn, cfg Config) {
	for _, chain := range []*nftables.Chain{l.post, l.toHost} {
		l.rule(c, chain, saddr(reg0), daddr(reg1), mapTo(l.sources), translateSourceTo())
	}

	// A host program that dials a published port at the node's address keeps its own, as in Docker.
	notDirect := []expr.Any{loadConn(reg0), mask(4, number(markKind|flagRelayed)), notEqual(number(markExternal)...)}
	fromNode := []expr.Any{saddr(reg0), inSet(l.nodes)}
	clients := [][]expr.Any{sourceIn(cfg.Pods), slices.Concat(fromNode, notDirect), slices.Concat(fromHost(), notDirect)}

	toLocalPod := []expr.Any{daddr(reg0), inSet(l.localPods)} // saves the other connections a route lookup
	for _, client := range clients {
		l.ruleIf(c, l.post, slices.Concat(toLocalPod, client), daddr(reg0), mapTo(l.gateways), translateSourceTo())
	}
}

// subnetSets adds the elements for Subnets. The frontends must be up to date.
func (t *Table) subnetSets(want map[*nftables.Set]map[string][]byte, s Subnets) {
	l := t.layout
	for addr, service := range s.Host {
		if front := t.frontends[Frontend{Addr: service}]; front != nil {
			want[l.hostAliases][string(addrKey(addr))] = number(front.id)
		}
	}
	for ends, source := range s.Sources {
		want[l.sources][string(join(addrKey(ends.Client), addrKey(ends.Server)))] = addrKey(source)
	}
	for pod, gateway := range s.Gateways {
		want[l.gateways][string(addrKey(pod))] = addrKey(gateway)
	}
}
