package service

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

func poolAddr(n int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(50 + n)}) }

// A history simulates a cluster whose Services, nodes and pools change over time.
type history struct {
	pools   []pool
	demands map[string]demand
	nodes   []holder
	uses    []object.AddressUse
	now     time.Time
	failed  map[netip.Addr]bool
}

func (h *history) step() map[string]reply {
	h.now = h.now.Add(time.Second)
	var replies map[string]reply
	h.uses, replies = assign(assignment{
		pools: h.pools, demands: slices.Collect(maps.Values(h.demands)), nodes: h.nodes, current: h.uses, failed: h.failed, index: uint64(h.now.Unix()),
	})
	return replies
}

func drawHistory(t *rapid.T) *history {
	h := &history{demands: map[string]demand{}, now: time.Unix(0, 0)}
	p := pool{name: "public"}
	for i := range rapid.IntRange(0, 4).Draw(t, "addresses") {
		p.addrs = append(p.addrs, poolAddr(i))
	}
	h.pools = []pool{p}
	for i := range 3 {
		h.nodes = append(h.nodes, holder{fmt.Sprint("n", i), true})
	}
	return h
}

// change applies one random user action or node failure.
func (h *history) change(t *rapid.T) {
	h.failed = map[netip.Addr]bool{}
	name := fmt.Sprint("default/s", rapid.IntRange(0, 5).Draw(t, "service"))
	_, exists := h.demands[name]
	switch rapid.IntRange(0, 4).Draw(t, "what") {
	case 0, 1:
		if exists {
			delete(h.demands, name)
		} else {
			d := demand{service: name, any: rapid.Bool().Draw(t, "any"), since: h.now}
			if !d.any {
				d.exact = []netip.Addr{poolAddr(rapid.IntRange(0, 5).Draw(t, "exact"))}
			}
			h.demands[name] = d
		}
	case 2:
		n := &h.nodes[rapid.IntRange(0, 2).Draw(t, "node")]
		n.eligible = !n.eligible
	case 3:
		h.failed[poolAddr(rapid.IntRange(0, 3).Draw(t, "failed"))] = true
	case 4: // a new leader sees the uses in a different order
		slices.Reverse(h.uses)
	}
}

func TestAssignIsStable(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		h := drawHistory(t)
		highest := map[netip.Addr]uint64{}
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			before := map[netip.Addr]object.AddressUse{}
			for _, u := range h.uses {
				before[u.Address] = u
			}
			h.change(t)
			replies := h.step()
			now := map[netip.Addr]object.AddressUse{}
			for _, u := range h.uses {
				if _, dup := now[u.Address]; dup {
					t.Fatalf("%s is allocated twice: %v", u.Address, h.uses)
				}
				now[u.Address] = u
				if u.Node != "" && u.Node != before[u.Address].Node && u.Generation <= highest[u.Address] {
					t.Fatalf("%s was assigned to %s with generation %d, want more than %d", u.Address, u.Node, u.Generation, highest[u.Address])
				}
				highest[u.Address] = max(highest[u.Address], u.Generation)
			}
			for a, u := range before {
				if _, requested := h.demands[u.Service]; requested && now[a].Service != u.Service {
					t.Fatalf("%s lost the address %s to %q while still requesting it", u.Service, a, now[a].Service)
				}
				if moved := now[a].Node != u.Node; moved && now[a].Service == u.Service && now[a].Generation <= u.Generation {
					t.Fatalf("%s moved from %s to %s without advancing generation %d", a, u.Node, now[a].Node, now[a].Generation)
				}
				n := slices.IndexFunc(h.nodes, func(n holder) bool { return n.name == u.Node && n.eligible })
				if now[a].Service == u.Service && n >= 0 && !h.failed[a] && now[a].Node != u.Node {
					t.Fatalf("%s moved off healthy node %s", a, u.Node)
				}
			}
			free := len(h.pools[0].addrs) - len(h.uses)
			for name, d := range h.demands {
				r := replies[name]
				if d.any && len(r.addrs) == 0 && free > 0 {
					t.Fatalf("%s has no address although %d are free", name, free)
				}
				if (len(r.addrs) == 0) != (r.reason != "") {
					t.Fatalf("%s has addresses %v and reason %q, want exactly one of the two", name, r.addrs, r.reason)
				}
			}
			for _, u := range h.uses {
				fits := slices.ContainsFunc(h.nodes, func(n holder) bool { return n.eligible })
				if fits != (u.Node != "") {
					t.Fatalf("%s is on %q with nodes %v, want it assigned if and only if a node is eligible", u.Address, u.Node, h.nodes)
				}
			}
		}
	})
}

func TestAssignPrefersOldestRequest(t *testing.T) {
	h := &history{demands: map[string]demand{}, pools: []pool{{"public", []netip.Addr{poolAddr(0), poolAddr(1)}}}, nodes: []holder{{"n1", true}}}
	for i, name := range []string{"z", "y", "x", "a"} {
		h.demands[name] = demand{service: name, any: true, since: time.Unix(int64(i), 0)}
		h.step()
	}
	owners := func() string {
		var out []string
		for _, u := range h.uses {
			out = append(out, u.Service)
		}
		return strings.Join(out, " ")
	}
	if owners() != "z y" {
		t.Fatalf("got initial owners %s, want z y", owners())
	}
	delete(h.demands, "z")
	if replies := h.step(); owners() != "x y" || !strings.Contains(replies["a"].reason, "AddressPool public is exhausted (size 2)") {
		t.Errorf("after deleting z: got owners %s and reason %q for a, want x y and an exhausted pool", owners(), replies["a"].reason)
	}
}

func TestAddressFollowsLocalPods(t *testing.T) {
	h := &history{pools: []pool{{"public", []netip.Addr{poolAddr(0)}}}, nodes: []holder{{"n1", true}, {"n2", true}}}
	for _, at := range []string{"n2", "n1", ""} {
		h.demands = map[string]demand{"web": {service: "web", any: true, localNodes: map[string]bool{at: true}}}
		h.step()
		if h.uses[0].Node != at {
			t.Errorf("the Pods are on %q and the address is on %q, want the same node", at, h.uses[0].Node)
		}
	}
}
