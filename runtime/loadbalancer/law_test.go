//go:build kernel

package loadbalancer

import (
	"encoding/binary"
	"flag"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/nftables"
	"github.com/vishvananda/netns"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/testtier"
)

// A sight is what a table does, as the kernel has it: numbers of frontends and of
// classes, which depend on how it came to be so, are not in it.
type sight struct {
	Fronts map[string]string
	Plain  map[string][]string // elements by set
	Pods   map[string][]string // by way and Pod: what is let through
	Left   map[string]int      // elements that nothing leads to, by set
}

// look reads a table back.
func look(t *Table) (sight, error) {
	l := t.layout
	all := map[*nftables.Set][]nftables.SetElement{}
	for _, s := range l.sets() {
		elems, err := t.conn.GetSetElements(s)
		if err != nil {
			return sight{}, fmt.Errorf("read the set %s: %w", s.Name, err)
		}
		all[s] = elems
	}
	out := sight{Fronts: map[string]string{}, Plain: map[string][]string{}, Pods: map[string][]string{}, Left: map[string]int{}}
	for _, s := range []*nftables.Set{l.nodes, l.here, l.ours, l.hairpin, l.shutIn, l.shutOut} {
		for _, e := range all[s] {
			out.Plain[s.Name] = append(out.Plain[s.Name], fmt.Sprintf("%x", e.Key))
		}
		slices.Sort(out.Plain[s.Name])
	}
	seeFronts(&out, l, all)
	seePolicy(&out, l, all)
	return out, nil
}

func seeFronts(out *sight, l *layout, all map[*nftables.Set][]nftables.SetElement) {
	counts, goes := map[string]uint32{}, map[uint32]string{}
	for _, e := range all[l.dispatch] {
		goes[number32(e.Key)] = string(e.Val)
	}
	for _, e := range all[l.counts] {
		counts[string(e.Key)] = number32(e.Val)
	}
	slots := map[string]map[uint32]string{}
	for _, e := range all[l.eps] {
		id := string(e.Key[:4])
		if slots[id] == nil {
			slots[id] = map[uint32]string{}
		}
		slots[id][number32(e.Key[4:])] = fmt.Sprintf("%x", e.Val)
	}
	for _, s := range []*nftables.Set{l.svc, l.nodeport} {
		for _, e := range all[s] {
			id := string(e.Val)
			count, known := counts[id]
			var to []string
			for i := range uint32(len(slots[id])) { //nolint:gosec // few
				to = append(to, slots[id][i]) // empty: a hole
			}
			if count != countSticky {
				slices.Sort(to) // by chance each alike
			}
			kind := number32(e.Val) & markKind
			out.Fronts[fmt.Sprintf("%s %x", s.Name, e.Key)] = fmt.Sprintf("%v %x %x %q: %s", known, kind, count, goes[count], strings.Join(to, " "))
			delete(counts, id)
			delete(slots, id)
		}
	}
	out.Left["counts"], out.Left["eps"] = len(counts), len(slots)
}

func seePolicy(out *sight, l *layout, all map[*nftables.Set][]nftables.SetElement) {
	through := map[uint32][]string{}
	for _, s := range []*nftables.Set{l.peers, l.peerPorts} {
		for _, e := range all[s] {
			id := number32(e.Key)
			through[id] = append(through[id], fmt.Sprintf("%s %x", s.Name, e.Key[4:]))
		}
	}
	for _, s := range []*nftables.Set{l.nets, l.netPorts} {
		for _, e := range all[s] {
			id := binary.BigEndian.Uint32(e.Key)
			through[id] = append(through[id], fmt.Sprintf("%s %x to %x", s.Name, e.Key[4:], e.KeyEnd[4:]))
		}
	}
	used := map[uint32]bool{}
	for _, s := range []*nftables.Set{l.classIn, l.classOut} {
		for _, e := range all[s] {
			id := number32(e.Val)
			used[id] = true
			list := slices.Sorted(slices.Values(through[id]))
			out.Pods[fmt.Sprintf("%s %x", s.Name, e.Key)] = list
		}
	}
	for id := range through {
		if !used[id] {
			out.Left["classes"]++
		}
	}
}

func number32(b []byte) uint32 { return binary.NativeEndian.Uint32(b) }

// What laws are tried on: few of each, so that they meet.

func someAddr(net byte) *rapid.Generator[netip.Addr] {
	return rapid.Custom(func(t *rapid.T) netip.Addr {
		return netip.AddrFrom4([4]byte{10, net, 0, rapid.ByteRange(0, 5).Draw(t, "addr")})
	})
}

func someFront() *rapid.Generator[Frontend] {
	return rapid.Custom(func(t *rapid.T) Frontend {
		f := Frontend{Protocol: rapid.SampledFrom([]Protocol{TCP, UDP}).Draw(t, "protocol"), Port: rapid.Uint16Range(80, 82).Draw(t, "port")}
		if rapid.Bool().Draw(t, "vip") {
			f.Addr = someAddr(96).Draw(t, "vip")
		}
		return f
	})
}

func someService() *rapid.Generator[Service] {
	return rapid.Custom(func(t *rapid.T) Service {
		var list []netip.AddrPort
		most := rapid.SampledFrom([]int{0, 1, 6, 70}).Draw(t, "most")
		for range rapid.IntRange(0, most).Draw(t, "endpoints") {
			host := rapid.ByteRange(1, 90).Draw(t, "host")
			list = append(list, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 64, 0, host}), 8080))
		}
		return Service{
			Endpoints: list, Affinity: rapid.Bool().Draw(t, "affinity"),
			Keep: rapid.Bool().Draw(t, "keep"), Silent: rapid.Bool().Draw(t, "silent"),
		}
	})
}

func somePolicy() *rapid.Generator[Policy] {
	ranges := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) PortRange {
		first := rapid.SampledFrom([]uint16{0, 1, 79, 80, 81, 65534, 65535}).Draw(t, "first")
		last := max(first, rapid.SampledFrom([]uint16{0, 80, 82, 65535}).Draw(t, "last"))
		return PortRange{rapid.SampledFrom([]Protocol{TCP, UDP}).Draw(t, "protocol"), first, last}
	}), 0, 3)
	net := rapid.Custom(func(t *rapid.T) netip.Prefix {
		bits := rapid.SampledFrom([]int{0, 1, 8, 30, 31, 32}).Draw(t, "bits")
		return netip.PrefixFrom(someAddr(64).Draw(t, "net"), bits)
	})
	rule := rapid.Custom(func(t *rapid.T) Rule {
		return Rule{
			Peers: rapid.SliceOfN(someAddr(64), 0, 3).Draw(t, "peers"),
			Nets:  rapid.SliceOfN(net, 0, 3).Draw(t, "nets"), Ports: ranges.Draw(t, "ports"),
		}
	})
	return rapid.Custom(func(t *rapid.T) Policy {
		named := map[string]Class{} // Pods of one name have one class
		for _, name := range []string{"a", "b"} {
			named[name] = Class{Name: name, Rules: rapid.SliceOfN(rule, 0, 3).Draw(t, "rules")}
		}
		class := rapid.Custom(func(t *rapid.T) Class { return named[rapid.SampledFrom([]string{"a", "b"}).Draw(t, "class")] })
		way := rapid.MapOfN(someAddr(64), class, 0, 3)
		return Policy{Ingress: way.Draw(t, "ingress"), Egress: way.Draw(t, "egress")}
	})
}

func someChange() *rapid.Generator[Change] {
	return rapid.Custom(func(t *rapid.T) Change {
		c := Change{Put: rapid.MapOfN(someFront(), someService(), 0, 4).Draw(t, "put")}
		for _, f := range rapid.SliceOfN(someFront(), 0, 3).Draw(t, "delete") {
			if _, put := c.Put[f]; !put {
				c.Delete = append(c.Delete, f)
			}
		}
		if rapid.Bool().Draw(t, "nodes") {
			nodes := rapid.SliceOfN(someAddr(1), 0, 4).Draw(t, "nodes")
			c.Nodes = &nodes
		}
		if rapid.Bool().Draw(t, "here") {
			var here []Pod
			for _, a := range rapid.SliceOfNDistinct(someAddr(64), 0, 4, rapid.ID).Draw(t, "here") {
				here = append(here, Pod{a, linkOf(a.String())})
			}
			c.Here = &here
		}
		if rapid.Bool().Draw(t, "policy") {
			p := somePolicy().Draw(t, "policy")
			c.Policy = &p
		}
		return c
	})
}

// mischief is what others may do to the table.
var mischief = []string{
	"", "", "", "", // mostly nothing
	"nft delete table ip skein",
	"nft flush table ip skein",
	"nft flush map ip skein svc",
	"nft flush map ip skein eps",
	"nft flush map ip skein dispatch",
	"nft flush set ip skein nets",
	"nft flush chain ip skein pick",
	"nft add rule ip skein choose accept",
	"nft add element ip skein nodes '{ 10.9.9.9 }'",
}

// However the table came to be what it is, it is the same as one that was made so
// from nothing; also where others meddle meanwhile.
func TestChangesAddUpToTheWhole(t *testing.T) {
	t.Parallel()
	// Each check waits for the kernel dozens of times. This is the package's only property test.
	if checks := flag.Lookup("rapid.checks"); checks.Value.String() == checks.DefValue {
		if err := checks.Value.Set(testtier.Size("25", "25", "100")); err != nil {
			t.Fatal(err)
		}
	}
	one, other := newNS(t), newNS(t)
	testtier.Check(t, func(rt *rapid.T) {
		table, again := openIn(rt, one), openIn(rt, other)
		defer func() { _, _ = table.Close(), again.Close() }()
		cfg := Config{Pods: netip.MustParsePrefix("10.64.0.0/12"), Services: netip.MustParsePrefix("10.96.0.0/16"), Frontends: map[Frontend]Service{}}
		if err := table.Set(t.Context(), cfg); err != nil {
			rt.Fatal(err)
		}
		for range rapid.IntRange(1, 6).Draw(rt, "changes") {
			if line := rapid.SampledFrom(mischief).Draw(rt, "mischief"); line != "" {
				run(t, one, line+" 2>/dev/null || true") // it may be gone already
			}
			c := someChange().Draw(rt, "change")
			cfg = after(cfg, c)
			if rapid.IntRange(0, 3).Draw(rt, "how") == 0 {
				if err := table.Set(t.Context(), cfg); err != nil {
					rt.Fatal(err)
				}
			} else if err := table.Apply(t.Context(), c); err != nil {
				rt.Fatal(err)
			}
		}
		if _, err := table.Repair(t.Context()); err != nil {
			rt.Fatal(err)
		}
		if wrong, err := table.Check(t.Context()); err != nil || len(wrong) > 0 {
			rt.Fatalf("after all: %v, %v", wrong, err)
		}
		if err := again.Set(t.Context(), cfg); err != nil {
			rt.Fatal(err)
		}
		if diff := differ(rt, again, table); diff != "" {
			rt.Errorf("made so from nothing, and by changes (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff(rulesIn(t, other), rulesIn(t, one)); diff != "" {
			rt.Errorf("the chains (-want +got):\n%s", diff)
		}
	})
}

// differ tells in what got is not as want. While the kernel resizes a set of hashes, which it
// does some time after elements were added, a list of them lacks some: so a difference has to
// last.
func differ(t *rapid.T, want, got *Table) (diff string) {
	for range 50 {
		a, err := look(want)
		if err != nil {
			t.Fatal(err)
		}
		b, err := look(got)
		if err != nil {
			t.Fatal(err)
		}
		if diff = cmp.Diff(a, b); diff == "" {
			return ""
		}
		time.Sleep(10 * time.Millisecond)
	}
	return diff
}

func openIn(t *rapid.T, ns netns.NsHandle) *Table {
	table, err := OpenAt(int(ns))
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// after is what a table is to be after a change.
func after(cfg Config, c Change) Config {
	fronts := maps.Clone(cfg.Frontends)
	for _, f := range c.Delete {
		delete(fronts, f)
	}
	maps.Copy(fronts, c.Put)
	cfg.Frontends = fronts
	if c.Nodes != nil {
		cfg.Nodes = *c.Nodes
	}
	if c.Here != nil {
		cfg.Here = *c.Here
	}
	if c.Policy != nil {
		cfg.Policy = *c.Policy
	}
	return cfg
}

var grown = regexp.MustCompile(`(?ms)^\tchain n\d+ \{.*?^\t\}\n\n?`) // which of these there are depends on what was there

// rulesIn are the chains of a network, as nft prints them.
func rulesIn(t *testing.T, ns netns.NsHandle) string {
	t.Helper()
	text := run(t, ns, "nft -s list table ip skein")
	_, chains, _ := strings.Cut(text, "\tchain ")
	return grown.ReplaceAllString("\tchain "+chains, "")
}
