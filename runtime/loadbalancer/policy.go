package loadbalancer

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
)

// plain brings the sets up to date that are worked out whole each time: they have
// only what concerns this machine.
func (t *Table) plain(b *batch, cfg Config, change Change) {
	want := map[*nftables.Set]map[string][]byte{}
	l := t.layout
	begin := func(sets ...*nftables.Set) {
		for _, s := range sets {
			want[s] = map[string][]byte{}
		}
	}
	if change.Nodes != nil {
		begin(l.nodes)
		for _, n := range cfg.Nodes {
			want[l.nodes][string(addrKey(n))] = nil
		}
	}
	if change.Tunneled != nil {
		begin(l.tunneled)
		for _, n := range cfg.Tunneled {
			want[l.tunneled][string(addrKey(n))] = nil
		}
	}
	if change.Here != nil {
		t.hereSets(b, cfg.Here)
	}
	if change.Peers != nil {
		begin(l.macs, l.ways, l.returning)
		t.peerSets(want, cfg.Peers)
	}
	if change.Floating != nil {
		begin(l.floating)
		for _, a := range cfg.Floating {
			want[l.floating][string(addrKey(a))] = nil
		}
	}
	if change.Aliases != nil {
		begin(l.aliases, l.sources)
		t.aliasSets(want, cfg.Aliases)
	}
	if change.Policy != nil {
		begin(l.shutIn, l.shutOut, l.classIn, l.classOut, l.peers, l.peerPorts, l.nets, l.netPorts)
		t.classes(want, cfg.Policy)
	}
	for s, elems := range want {
		have := t.elems[s]
		for key, val := range have {
			if now, still := elems[key]; !still || string(now) != string(val) {
				b.del[s] = append(b.del[s], element(s, key, val))
			}
		}
		for key, val := range elems {
			if old, was := have[key]; !was || string(old) != string(val) {
				b.add[s] = append(b.add[s], element(s, key, val))
			}
		}
		t.elems[s] = elems
	}
}

// hereSets brings the sets of this machine's Pods up to date. It makes keys only for the addresses of
// Pods that differ from the last list, which are few if both lists are in the same order.
func (t *Table) hereSets(b *batch, now []Pod) {
	sets, old := []*nftables.Set{t.layout.here, t.layout.ours, t.layout.hairpin}, t.cfg.Here
	if t.elems[sets[0]] == nil { // the table is new
		old = nil
		for _, s := range sets {
			t.elems[s] = map[string][]byte{}
		}
	}
	changed := changedAddrs(old, now)
	keys := func(pods []Pod) [3]map[string]bool {
		out := [3]map[string]bool{{}, {}, {}}
		for _, p := range pods {
			if changed[p.Addr] {
				out[0][string(join(linkKey(p.Link), addrKey(p.Addr)))] = true
				out[1][string(addrKey(p.Addr))] = true
				out[2][string(join(addrKey(p.Addr), addrKey(p.Addr)))] = true
			}
		}
		return out
	}
	have, want := keys(old), keys(now)
	for i, s := range sets {
		for key := range have[i] {
			if !want[i][key] {
				b.del[s] = append(b.del[s], element(s, key, nil))
				delete(t.elems[s], key)
			}
		}
		for key := range want[i] {
			if !have[i][key] {
				b.add[s] = append(b.add[s], element(s, key, nil))
				t.elems[s][key] = nil
			}
		}
	}
}

// changedAddrs returns the addresses of the Pods between the common prefix and the common suffix of two lists.
func changedAddrs(a, b []Pod) map[netip.Addr]bool {
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	out := map[netip.Addr]bool{}
	for _, p := range slices.Concat(a, b) {
		out[p.Addr] = true
	}
	return out
}

// element is one of a map, by its value, or of a set of ranges, by its end.
func element(s *nftables.Set, key string, val []byte) nftables.SetElement {
	e := nftables.SetElement{Key: []byte(key)}
	if s.Interval {
		e.KeyEnd = val
	} else {
		e.Val = val
	}
	return e
}

// classes numbers what is let through, and lists it.
func (t *Table) classes(want map[*nftables.Set]map[string][]byte, p Policy) {
	l := t.layout
	used := map[string]bool{}
	for _, way := range []struct {
		pods  map[netip.Addr]Class
		shut  *nftables.Set
		class *nftables.Set
		kind  string
	}{{p.Ingress, l.shutIn, l.classIn, "in "}, {p.Egress, l.shutOut, l.classOut, "out "}} {
		for addr, c := range way.pods {
			name := way.kind + c.Name
			id, known := t.class[name]
			if !known {
				id = t.freeClass()
				t.class[name] = id
			}
			want[way.shut][string(addrKey(addr))] = nil
			want[way.class][string(addrKey(addr))] = number(id)
			if !used[name] {
				used[name] = true
				t.let(want, id, c.Rules)
			}
		}
	}
	maps.DeleteFunc(t.class, func(name string, _ uint32) bool { return !used[name] })
}

func (t *Table) freeClass() uint32 {
	taken := slices.Collect(maps.Values(t.class))
	for id := uint32(1); ; id++ {
		if !slices.Contains(taken, id) {
			return id
		}
	}
}

// let lists what the rules of a class let through.
func (t *Table) let(want map[*nftables.Set]map[string][]byte, id uint32, rules []Rule) {
	l := t.layout
	whole := map[netip.Prefix]bool{}
	some := map[Protocol]map[netip.Prefix][]PortRange{TCP: {}, UDP: {}}
	for _, r := range rules {
		for _, peer := range r.Peers {
			if len(r.Ports) == 0 {
				want[l.peers][string(join(number(id), addrKey(peer)))] = nil
			}
			for _, p := range r.Ports {
				if p.First == p.Last {
					want[l.peerPorts][string(join(number(id), addrKey(peer), protoKey(p.Protocol), portKey(p.First)))] = nil
				} else {
					one := netip.PrefixFrom(peer, 32)
					some[p.Protocol][one] = append(some[p.Protocol][one], p)
				}
			}
		}
		for _, net := range r.Nets {
			net = net.Masked()
			if len(r.Ports) == 0 {
				whole[net] = true
			}
			for _, p := range r.Ports {
				some[p.Protocol][net] = append(some[p.Protocol][net], p)
			}
		}
	}
	big := binary.BigEndian.AppendUint32(nil, id)
	for net := range whole {
		if !slices.ContainsFunc(around(net), func(p netip.Prefix) bool { return whole[p] }) {
			first, last := bounds(net)
			want[l.nets][string(join(big, first))] = join(big, last)
		}
	}
	for protocol, nets := range some {
		for net, own := range nets {
			var above []PortRange
			for _, p := range around(net) {
				above = append(above, nets[p]...)
			}
			first, last := bounds(net)
			for _, p := range beyond(own, above) {
				want[l.netPorts][string(join(big, first, protoKey(protocol), portKey(p.First)))] = join(big, last, protoKey(protocol), portKey(p.Last))
			}
		}
	}
}

// around are the prefixes that a prefix is part of. The kernel takes no two ranges
// that overlap: what a wider one lets through is not listed again for this one.
func around(p netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for bits := range p.Bits() {
		out = append(out, netip.PrefixFrom(p.Addr(), bits).Masked())
	}
	return out
}

// beyond merges ranges of one protocol, without what others have.
func beyond(own, others []PortRange) []PortRange {
	var in [1 << 16]int8
	for _, p := range own {
		for n := int(p.First); n <= int(p.Last); n++ {
			in[n] = 1
		}
	}
	for _, p := range others {
		for n := int(p.First); n <= int(p.Last); n++ {
			in[n] = 0
		}
	}
	var out []PortRange
	for n := 0; n < len(in); n++ {
		if in[n] == 0 {
			continue
		}
		first := n
		for n+1 < len(in) && in[n+1] == 1 {
			n++
		}
		out = append(out, PortRange{own[0].Protocol, uint16(first), uint16(n)}) //nolint:gosec // 16 bits
	}
	return out
}

// bounds are the first and the last address of a prefix.
func bounds(p netip.Prefix) (first, last []byte) {
	a := p.Masked().Addr().As4()
	n := binary.BigEndian.Uint32(a[:])
	return a[:], binary.BigEndian.AppendUint32(nil, n|uint32(1<<(32-p.Bits())-1)) //nolint:gosec // of a prefix of IPv4
}
