package loadbalancer

import (
	"cmp"
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
)

// syncNodeSets updates the sets that are recomputed in full on each change. Recomputing them is
// cheap, because they hold only entries that concern this node.
func (t *Table) syncNodeSets(b *batch, cfg Config, change Change) error {
	want := map[*nftables.Set]map[string][]byte{}
	l := t.layout
	reset := func(sets ...*nftables.Set) {
		for _, s := range sets {
			want[s] = map[string][]byte{}
		}
	}
	if change.Nodes != nil {
		reset(l.nodes)
		for _, n := range cfg.Nodes {
			want[l.nodes][string(addrKey(n))] = nil
		}
	}
	if change.Tunneled != nil {
		reset(l.tunneled)
		for _, n := range cfg.Tunneled {
			want[l.tunneled][string(addrKey(n))] = nil
		}
	}
	if change.LocalPods != nil {
		t.syncLocalPodSets(b, cfg.LocalPods)
	}
	if change.Peers != nil {
		reset(l.macs, l.nodeMACs, l.peerRoutes, l.returning)
		t.peerSets(want, cfg.Peers)
	}
	if change.Floating != nil {
		reset(l.floating)
		for _, a := range cfg.Floating {
			want[l.floating][string(addrKey(a))] = nil
		}
	}
	if change.AgentFloating != nil {
		reset(l.agentFloating)
		if cfg.AgentFloating.Is4() {
			want[l.agentFloating][string(addrKey(cfg.AgentFloating))] = nil
		}
	}
	if change.RouterSource != nil {
		reset(l.routerSource)
		if cfg.Router.Is4() && cfg.RouterSource.Is4() {
			want[l.routerSource][string(addrKey(cfg.Router))] = addrKey(cfg.RouterSource)
		}
	}
	if change.Aliases != nil {
		reset(l.aliases, l.sources, l.hostAliases, l.gateways)
		t.aliasSets(want, cfg.Aliases)
		t.subnetSets(want, cfg.Subnets)
	}
	if change.Policy != nil {
		reset(l.isolatedIn, l.isolatedOut, l.classIn, l.classOut, l.peers, l.peerPorts, l.nets, l.netPorts, l.watched, l.lenient)
		t.policySets(want, cfg.Policy)
	}
	if change.Closures != nil {
		reset(l.closed, l.outgoing, l.members, l.paused, l.exempt, l.accepting, l.accepted)
		if err := t.closureSets(want, cfg.Closures); err != nil {
			return err
		}
	}
	for s, elems := range want {
		current := t.elems[s]
		for key, val := range current {
			if desired, ok := elems[key]; !ok || string(desired) != string(val) {
				b.del[s] = append(b.del[s], element(s, key, val))
			}
		}
		for key, val := range elems {
			if old, existed := current[key]; !existed || string(old) != string(val) {
				b.add[s] = append(b.add[s], element(s, key, val))
			}
		}
		t.elems[s] = elems
	}
	return nil
}

// syncLocalPodSets updates the sets of local Pods. It builds keys only for Pods that differ from
// the previous list. If both lists are in the same order, there are few such Pods.
func (t *Table) syncLocalPodSets(b *batch, pods []Pod) {
	sets := []*nftables.Set{t.layout.localLinks, t.layout.localPods, t.layout.hairpin}
	old := t.cfg.LocalPods
	if t.elems[sets[0]] == nil { // the table is new
		old = nil
		for _, s := range sets {
			t.elems[s] = map[string][]byte{}
		}
	}
	changed := changedAddrs(old, pods)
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
	oldKeys, newKeys := keys(old), keys(pods)
	for i, s := range sets {
		for key := range oldKeys[i] {
			if !newKeys[i][key] {
				b.del[s] = append(b.del[s], element(s, key, nil))
				delete(t.elems[s], key)
			}
		}
		for key := range newKeys[i] {
			if !oldKeys[i][key] {
				b.add[s] = append(b.add[s], element(s, key, nil))
				t.elems[s][key] = nil
			}
		}
	}
}

// changedAddrs returns the addresses of the Pods between the common prefix and the common suffix of two lists.
func changedAddrs(a, b []Pod) map[netip.Addr]bool {
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a = a[1:]
		b = b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1] {
		a = a[:len(a)-1]
		b = b[:len(b)-1]
	}
	out := map[netip.Addr]bool{}
	for _, p := range slices.Concat(a, b) {
		out[p.Addr] = true
	}
	return out
}

// element returns a set element. val is the value in a map, or the end of the range in an interval
// set.
func element(s *nftables.Set, key string, val []byte) nftables.SetElement {
	e := nftables.SetElement{Key: []byte(key)}
	if s.Interval {
		e.KeyEnd = val
	} else {
		e.Val = val
	}
	return e
}

// policySets assigns a number to each class and computes the elements for the policy.
func (t *Table) policySets(want map[*nftables.Set]map[string][]byte, p Policy) {
	l := t.layout
	used := map[string]bool{}
	for _, dir := range []struct {
		pods     map[netip.Addr]Class
		isolated *nftables.Set
		class    *nftables.Set
		kind     string
	}{{p.Ingress, l.isolatedIn, l.classIn, "in "}, {p.Egress, l.isolatedOut, l.classOut, "out "}} {
		for addr, c := range dir.pods {
			name := dir.kind + c.Name
			id, known := t.class[name]
			if !known {
				id = t.freeClass()
				t.class[name] = id
			}
			want[dir.isolated][string(addrKey(addr))] = nil
			want[dir.class][string(addrKey(addr))] = number(id)
			if !used[name] {
				used[name] = true
				t.classElements(want, id, c.Rules)
			}
		}
	}
	maps.DeleteFunc(t.class, func(name string, _ uint32) bool { return !used[name] })

	for _, pod := range p.Watched {
		want[l.watched][string(addrKey(pod))] = nil
	}
	for _, pod := range p.Lenient {
		want[l.lenient][string(addrKey(pod))] = nil
	}
}

// freeClass returns an unused class number.
func (t *Table) freeClass() uint32 {
	t.lastClass++
	return t.lastClass
}

// classElements computes the elements that allow the rules of a class.
func (t *Table) classElements(want map[*nftables.Set]map[string][]byte, id uint32, rules []Rule) {
	l := t.layout
	allPorts := map[netip.Prefix]bool{}
	portRanges := map[Protocol]map[netip.Prefix][]PortRange{TCP: {}, UDP: {}}
	for _, r := range rules {
		for _, peer := range r.Peers {
			if len(r.Ports) == 0 {
				want[l.peers][string(join(number(id), addrKey(peer)))] = nil
			}
			for _, p := range r.Ports {
				if p.First == p.Last {
					want[l.peerPorts][string(join(number(id), addrKey(peer), protoKey(p.Protocol), portKey(p.First)))] = nil
				} else {
					host := netip.PrefixFrom(peer, 32)
					portRanges[p.Protocol][host] = append(portRanges[p.Protocol][host], p)
				}
			}
		}
		for _, net := range r.Nets {
			net = net.Masked()
			if len(r.Ports) == 0 {
				allPorts[net] = true
			}
			for _, p := range r.Ports {
				portRanges[p.Protocol][net] = append(portRanges[p.Protocol][net], p)
			}
		}
	}
	bigEndianID := binary.BigEndian.AppendUint32(nil, id)
	for net := range allPorts {
		if !slices.ContainsFunc(supernets(net), func(p netip.Prefix) bool { return allPorts[p] }) {
			first, last := bounds(net)
			want[l.nets][string(join(bigEndianID, first))] = join(bigEndianID, last)
		}
	}
	for protocol, nets := range portRanges {
		for net, own := range nets {
			var covered []PortRange
			for _, p := range supernets(net) {
				covered = append(covered, nets[p]...)
			}
			first, last := bounds(net)
			for _, p := range subtractPorts(own, covered) {
				want[l.netPorts][string(join(bigEndianID, first, protoKey(protocol), portKey(p.First)))] = join(bigEndianID, last, protoKey(protocol), portKey(p.Last))
			}
		}
	}
}

// supernets returns the prefixes that contain p. The kernel rejects overlapping ranges, so anything
// that a wider prefix allows must not be listed again for p.
func supernets(p netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for bits := range p.Bits() {
		out = append(out, netip.PrefixFrom(p.Addr(), bits).Masked())
	}
	return out
}

// subtractPorts returns the merged ranges of own that are not in others. All ranges have the same
// protocol.
func subtractPorts(own, others []PortRange) []PortRange {
	others = mergePorts(others)

	var out []PortRange
	for _, p := range mergePorts(own) {
		next := int(p.First) // the lowest port that is neither in out nor excluded
		for _, o := range others {
			if int(o.Last) < next || o.First > p.Last {
				continue
			}
			if int(o.First) > next {
				out = append(out, PortRange{p.Protocol, uint16(next), o.First - 1})
			}
			next = int(o.Last) + 1
		}
		if next <= int(p.Last) {
			out = append(out, PortRange{p.Protocol, uint16(next), p.Last})
		}
	}
	return out
}

// mergePorts returns the sorted union of ranges of one protocol.
func mergePorts(ranges []PortRange) []PortRange {
	var out []PortRange
	for _, p := range slices.SortedFunc(slices.Values(ranges), func(a, b PortRange) int { return cmp.Compare(a.First, b.First) }) {
		last := len(out) - 1
		if last >= 0 && int(p.First) <= int(out[last].Last)+1 {
			out[last].Last = max(out[last].Last, p.Last)
		} else {
			out = append(out, p)
		}
	}
	return out
}

// bounds returns the first and last address of a prefix.
func bounds(p netip.Prefix) (first, last []byte) {
	a := p.Masked().Addr().As4()
	n := binary.BigEndian.Uint32(a[:])
	return a[:], binary.BigEndian.AppendUint32(nil, n|uint32(1<<(32-p.Bits())-1))
}
