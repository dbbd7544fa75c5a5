//go:build kernel

package overlay

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

type pathInfo struct{ Kind, Via string }

func path(m *testNS, peer string) pathInfo {
	kind, via := m.f.Path(peer)
	return pathInfo{kind, via}
}

func TestDirectRoutesOnSameLink(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	bridge(t, map[*testNS]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	set(t, Config{}, []*testNS{a, b}, []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")})
	checkInSync(t, a, b)
	if diff := cmp.Diff(pathInfo{"direct", "192.168.0.2 dev eth0"}, path(a, "m2")); diff != "" {
		t.Errorf("path (-want +got):\n%s", diff)
	}
	if got := a.f.MTU(); got != 1500 {
		t.Errorf("MTU is %d, want the link's 1500", got)
	}
	pa := a.pod("10.64.1.5", 1500)
	pb := b.pod("10.64.2.5", 1500)
	checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1500)
	// Host processes can reach Pods too.
	if err := a.reach("10.64.2.5", pb.echo(), 1500); err != nil {
		t.Errorf("node to remote Pod: %v", err)
	}
}

func TestTunnelAcrossRouter(t *testing.T) {
	t.Parallel()
	a := host(t)
	b := host(t)
	r := router(t)
	r.attach(a, "west", "192.168.1.254/24", "192.168.1.1/24")
	r.attach(b, "east", "192.168.2.254/24", "192.168.2.1/24")
	set(t, Config{Network: 0xfedcba98}, []*testNS{a, b}, []Peer{peer(1, "192.168.1.1"), peer(2, "192.168.2.1")})
	checkInSync(t, a, b)
	if diff := cmp.Diff(pathInfo{"vxlan", "192.168.2.1 dev sk-vxlan"}, path(a, "m2")); diff != "" {
		t.Errorf("path (-want +got):\n%s", diff)
	}
	if got := a.f.MTU(); got != 1450 {
		t.Errorf("MTU is %d, want 1450", got)
	}
	pa := a.pod("10.64.1.5", 1450)
	pb := b.pod("10.64.2.5", 1450)
	checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1450)
	if err := a.reach("10.64.2.5", pb.echo(), 1450); err != nil {
		t.Errorf("node to remote Pod: %v", err)
	}
}

func TestPathIsChosenPerPeer(t *testing.T) {
	t.Parallel()
	a := host(t)
	b := host(t)
	c := host(t)
	r := router(t)
	sw := bridge(t, map[*testNS]string{a: "192.168.1.1/24", b: "192.168.1.2/24"})
	cable(r, "west", "192.168.1.254/24", sw, "up", "")
	must(t, sw.h.LinkSetMaster(sw.link("up"), sw.link("br0")))
	a.defaultVia(addr("192.168.1.254"))
	b.defaultVia(addr("192.168.1.254"))
	r.attach(c, "east", "192.168.2.254/24", "192.168.2.1/24")
	nodes := []*testNS{a, b, c}
	peers := []Peer{peer(1, "192.168.1.1"), peer(2, "192.168.1.2"), peer(3, "192.168.2.1")}
	set(t, Config{}, nodes, peers)
	checkInSync(t, nodes...)
	got := []pathInfo{path(a, "m2"), path(a, "m3"), path(b, "m1"), path(c, "m1")}
	want := []pathInfo{
		{"direct", "192.168.1.2 dev eth0"},
		{"vxlan", "192.168.2.1 dev sk-vxlan"},
		{"direct", "192.168.1.1 dev eth0"},
		{"vxlan", "192.168.1.1 dev sk-vxlan"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("paths (-want +got):\n%s", diff)
	}
	pa := a.pod("10.64.1.5", 1450)
	pb := b.pod("10.64.2.5", 1450)
	pc := c.pod("10.64.3.5", 1450)
	checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1450)
	checkBothWays(t, pa, "10.64.1.5", pc, "10.64.3.5", 1450)
	checkBothWays(t, pb, "10.64.2.5", pc, "10.64.3.5", 1450)
}

func TestPeerMovesBehindRouter(t *testing.T) {
	t.Parallel()
	a := host(t)
	b := host(t)
	r := router(t)
	sw := bridge(t, map[*testNS]string{a: "192.168.1.1/24", b: "192.168.1.2/24"})
	cable(r, "west", "192.168.1.254/24", sw, "up", "")
	must(t, sw.h.LinkSetMaster(sw.link("up"), sw.link("br0")))
	a.defaultVia(addr("192.168.1.254"))
	nodes := []*testNS{a, b}
	set(t, Config{}, nodes, []Peer{peer(1, "192.168.1.1"), peer(2, "192.168.1.2")})
	pa := a.pod("10.64.1.5", 1450)
	pb := b.pod("10.64.2.5", 1450)
	checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1450)

	must(t, b.h.LinkDel(b.link("eth0")))
	r.attach(b, "east", "192.168.2.254/24", "192.168.2.1/24")
	set(t, Config{}, nodes, []Peer{peer(1, "192.168.1.1"), peer(2, "192.168.2.1")})
	checkInSync(t, nodes...)
	if diff := cmp.Diff(pathInfo{"vxlan", "192.168.2.1 dev sk-vxlan"}, path(a, "m2")); diff != "" {
		t.Errorf("path (-want +got):\n%s", diff)
	}
	checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1450)
}

func TestClustersOnSameLinkAreIsolated(t *testing.T) {
	t.Parallel()
	a, b, c := host(t), host(t), host(t)
	bridge(t, map[*testNS]string{a: "192.168.0.1/24", b: "192.168.0.2/24", c: "192.168.0.3/24"})
	peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	set(t, Config{Mode: Tunnel, Network: 7}, []*testNS{a, b}, peers)
	// The other cluster's node has the same block as b, and lists node a as its peer.
	other := peer(2, "192.168.0.3")
	set(t, Config{Mode: Tunnel, Network: 8}, []*testNS{c}, []Peer{other, peer(1, "192.168.0.1")})
	pa := a.pod("10.64.1.5", 1450)
	pb := b.pod("10.64.2.5", 1450)
	pc := c.pod("10.64.2.5", 1450)
	checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1450)
	if err := pc.sendWithin(dropTimeout, "10.64.1.5", pa.echo(), "hello"); err == nil {
		t.Error("a Pod reached a Pod of another cluster through the tunnel")
	}
}

// checkBothWays checks that full-size packets pass in both directions.
func checkBothWays(t *testing.T, a *testNS, addrA string, b *testNS, addrB string, size int) {
	t.Helper()
	if err := a.reach(addrB, b.echo(), size); err != nil {
		t.Errorf("%s to %s: %v", addrA, addrB, err)
	}
	if err := b.reach(addrA, a.echo(), size); err != nil {
		t.Errorf("%s to %s: %v", addrB, addrA, err)
	}
}
