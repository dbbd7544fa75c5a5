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

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// tableDump describes the behavior of a table in the kernel. It omits frontend and class numbers,
// because they depend on the table's history.
type tableDump struct {
	Fronts map[string]string
	Plain  map[string][]string // elements by set
	Pods   map[string][]string // allowed traffic by direction and Pod
	Left   map[string]int      // unreferenced elements by set
}

// dumpTable reads a table from the kernel.
func dumpTable(t *Table) (tableDump, error) {
	l := t.layout
	all := map[*nftables.Set][]nftables.SetElement{}
	for _, s := range l.sets() {
		elems, err := t.conn.GetSetElements(s)
		if err != nil {
			return tableDump{}, fmt.Errorf("read set %s: %w", s.Name, err)
		}
		all[s] = elems
	}
	out := tableDump{Fronts: map[string]string{}, Plain: map[string][]string{}, Pods: map[string][]string{}, Left: map[string]int{}}
	for _, s := range []*nftables.Set{l.nodes, l.localLinks, l.localPods, l.hairpin, l.isolatedIn, l.isolatedOut} {
		for _, e := range all[s] {
			out.Plain[s.Name] = append(out.Plain[s.Name], fmt.Sprintf("%x", e.Key))
		}
		slices.Sort(out.Plain[s.Name])
	}
	dumpFrontends(&out, l, all)
	dumpPolicy(&out, l, all)
	return out, nil
}

func dumpFrontends(out *tableDump, l *layout, all map[*nftables.Set][]nftables.SetElement) {
	counts := map[string]uint32{}
	targets := map[uint32]string{}
	for _, e := range all[l.dispatch] {
		targets[number32(e.Key)] = string(e.Val)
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
			for i := range uint32(len(slots[id])) {
				to = append(to, slots[id][i]) // empty for a missing slot
			}
			if count != countSticky {
				slices.Sort(to) // slots are chosen at random, so order is irrelevant
			}
			kind := number32(e.Val) & markKind
			out.Fronts[fmt.Sprintf("%s %x", s.Name, e.Key)] = fmt.Sprintf("%v %x %x %q: %s", known, kind, count, targets[count], strings.Join(to, " "))
			delete(counts, id)
			delete(slots, id)
		}
	}
	out.Left["counts"] = len(counts)
	out.Left["eps"] = len(slots)
}

func dumpPolicy(out *tableDump, l *layout, all map[*nftables.Set][]nftables.SetElement) {
	allowed := map[uint32][]string{}
	for _, s := range []*nftables.Set{l.peers, l.peerPorts} {
		for _, e := range all[s] {
			id := number32(e.Key)
			allowed[id] = append(allowed[id], fmt.Sprintf("%s %x", s.Name, e.Key[4:]))
		}
	}
	for _, s := range []*nftables.Set{l.nets, l.netPorts} {
		for _, e := range all[s] {
			id := binary.BigEndian.Uint32(e.Key)
			allowed[id] = append(allowed[id], fmt.Sprintf("%s %x to %x", s.Name, e.Key[4:], e.KeyEnd[4:]))
		}
	}
	used := map[uint32]bool{}
	for _, s := range []*nftables.Set{l.classIn, l.classOut} {
		for _, e := range all[s] {
			id := number32(e.Val)
			used[id] = true
			list := slices.Sorted(slices.Values(allowed[id]))
			out.Pods[fmt.Sprintf("%s %x", s.Name, e.Key)] = list
		}
	}
	for id := range allowed {
		if !used[id] {
			out.Left["classes"]++
		}
	}
}

func number32(b []byte) uint32 { return binary.NativeEndian.Uint32(b) }

// The generators draw from small ranges, so that values collide.

func genAddr(net byte) *rapid.Generator[netip.Addr] {
	return rapid.Custom(func(t *rapid.T) netip.Addr {
		return netip.AddrFrom4([4]byte{10, net, 0, rapid.ByteRange(0, 5).Draw(t, "addr")})
	})
}

func genFrontend() *rapid.Generator[Frontend] {
	return rapid.Custom(func(t *rapid.T) Frontend {
		f := Frontend{Protocol: rapid.SampledFrom([]Protocol{TCP, UDP}).Draw(t, "protocol"), Port: rapid.Uint16Range(80, 82).Draw(t, "port")}
		if rapid.Bool().Draw(t, "vip") {
			f.Addr = genAddr(96).Draw(t, "vip")
		}
		return f
	})
}

func genService() *rapid.Generator[Service] {
	return rapid.Custom(func(t *rapid.T) Service {
		var list []netip.AddrPort
		limit := rapid.SampledFrom([]int{0, 1, 6, 70}).Draw(t, "most")
		for range rapid.IntRange(0, limit).Draw(t, "endpoints") {
			host := rapid.ByteRange(1, 90).Draw(t, "host")
			list = append(list, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 64, 0, host}), 8080))
		}
		return Service{
			Endpoints: list, Affinity: rapid.Bool().Draw(t, "affinity"),
			PreserveSource: rapid.Bool().Draw(t, "keep"), Silent: rapid.Bool().Draw(t, "silent"),
		}
	})
}

func genPolicy() *rapid.Generator[Policy] {
	ranges := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) PortRange {
		first := rapid.SampledFrom([]uint16{0, 1, 79, 80, 81, 65534, 65535}).Draw(t, "first")
		last := max(first, rapid.SampledFrom([]uint16{0, 80, 82, 65535}).Draw(t, "last"))
		return PortRange{rapid.SampledFrom([]Protocol{TCP, UDP}).Draw(t, "protocol"), first, last}
	}), 0, 3)
	net := rapid.Custom(func(t *rapid.T) netip.Prefix {
		bits := rapid.SampledFrom([]int{0, 1, 8, 30, 31, 32}).Draw(t, "bits")
		return netip.PrefixFrom(genAddr(64).Draw(t, "net"), bits)
	})
	rule := rapid.Custom(func(t *rapid.T) Rule {
		return Rule{
			Peers: rapid.SliceOfN(genAddr(64), 0, 3).Draw(t, "peers"),
			Nets:  rapid.SliceOfN(net, 0, 3).Draw(t, "nets"), Ports: ranges.Draw(t, "ports"),
		}
	})
	return rapid.Custom(func(t *rapid.T) Policy {
		named := map[string]Class{} // a class name always has the same rules
		for _, name := range []string{"a", "b"} {
			named[name] = Class{Name: name, Rules: rapid.SliceOfN(rule, 0, 3).Draw(t, "rules")}
		}
		class := rapid.Custom(func(t *rapid.T) Class { return named[rapid.SampledFrom([]string{"a", "b"}).Draw(t, "class")] })
		direction := rapid.MapOfN(genAddr(64), class, 0, 3)
		return Policy{Ingress: direction.Draw(t, "ingress"), Egress: direction.Draw(t, "egress")}
	})
}

func genChange() *rapid.Generator[Change] {
	return rapid.Custom(func(t *rapid.T) Change {
		c := Change{Put: rapid.MapOfN(genFrontend(), genService(), 0, 4).Draw(t, "put")}
		for _, f := range rapid.SliceOfN(genFrontend(), 0, 3).Draw(t, "delete") {
			if _, put := c.Put[f]; !put {
				c.Delete = append(c.Delete, f)
			}
		}
		if rapid.Bool().Draw(t, "nodes") {
			nodes := rapid.SliceOfN(genAddr(1), 0, 4).Draw(t, "nodes")
			c.Nodes = &nodes
		}
		if rapid.Bool().Draw(t, "here") {
			var here []Pod
			for _, a := range rapid.SliceOfNDistinct(genAddr(64), 0, 4, rapid.ID).Draw(t, "here") {
				here = append(here, Pod{a, linkName(a.String())})
			}
			c.LocalPods = &here
		}
		if rapid.Bool().Draw(t, "policy") {
			p := genPolicy().Draw(t, "policy")
			c.Policy = &p
		}
		return c
	})
}

// tampering lists the changes that other programs make to the table.
var tampering = []string{
	"", "", "", "", // usually none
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

// Any sequence of changes must produce the same table as building it from scratch, even if other
// programs tamper with it in between.
func TestChangesAddUpToTheWhole(t *testing.T) {
	t.Parallel()
	// Each check waits for the kernel dozens of times. This is the package's only property test.
	if checks := flag.Lookup("rapid.checks"); checks.Value.String() == checks.DefValue {
		if err := checks.Value.Set(testtier.Size("25", "25", "100")); err != nil {
			t.Fatal(err)
		}
	}
	ns, freshNS := newNS(t), newNS(t)
	testtier.Check(t, func(rt *rapid.T) {
		table, fresh := openIn(rt, ns), openIn(rt, freshNS)
		defer func() {
			_ = table.Close()
			_ = fresh.Close()
		}()
		cfg := Config{Pods: netip.MustParsePrefix("10.64.0.0/12"), Services: netip.MustParsePrefix("10.96.0.0/16"), Frontends: map[Frontend]Service{}}
		if err := table.Set(t.Context(), cfg); err != nil {
			rt.Fatal(err)
		}
		for range rapid.IntRange(1, 6).Draw(rt, "changes") {
			if line := rapid.SampledFrom(tampering).Draw(rt, "mischief"); line != "" {
				run(t, ns, line+" 2>/dev/null || true") // the target may already be deleted
			}
			c := genChange().Draw(rt, "change")
			cfg = applyChange(cfg, c)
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
		if problems, err := table.Check(t.Context()); err != nil || len(problems) > 0 {
			rt.Fatalf("Check() after Repair = %v, %v", problems, err)
		}
		if err := fresh.Set(t.Context(), cfg); err != nil {
			rt.Fatal(err)
		}
		if diff := diffTables(rt, fresh, table); diff != "" {
			rt.Errorf("table (-from scratch +incremental):\n%s", diff)
		}
		if diff := cmp.Diff(listChains(t, freshNS), listChains(t, ns)); diff != "" {
			rt.Errorf("chains (-want +got):\n%s", diff)
		}
	})
}

// diffTables returns the difference between two tables. It retries, because the kernel resizes a
// hash set some time after elements are added, and a dump taken meanwhile is incomplete.
func diffTables(t *rapid.T, want, got *Table) (diff string) {
	for range 50 {
		a, err := dumpTable(want)
		if err != nil {
			t.Fatal(err)
		}
		b, err := dumpTable(got)
		if err != nil {
			t.Fatal(err)
		}

		diff = cmp.Diff(a, b)
		if diff == "" {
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

// applyChange returns the configuration after a change.
func applyChange(cfg Config, c Change) Config {
	fronts := maps.Clone(cfg.Frontends)
	for _, f := range c.Delete {
		delete(fronts, f)
	}
	maps.Copy(fronts, c.Put)
	cfg.Frontends = fronts
	if c.Nodes != nil {
		cfg.Nodes = *c.Nodes
	}
	if c.LocalPods != nil {
		cfg.LocalPods = *c.LocalPods
	}
	if c.Policy != nil {
		cfg.Policy = *c.Policy
	}
	return cfg
}

var slotChains = regexp.MustCompile(`(?ms)^\tchain n\d+ \{.*?^\t\}\n\n?`) // which of these exist depends on the table's history

// listChains returns the chains in a namespace as nft prints them.
func listChains(t *testing.T, ns netns.NsHandle) string {
	t.Helper()
	text := run(t, ns, "nft -s list table ip skein")
	_, chains, _ := strings.Cut(text, "\tchain ")
	return slotChains.ReplaceAllString("\tchain "+chains, "")
}
