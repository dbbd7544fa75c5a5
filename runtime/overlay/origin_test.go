//go:build kernel

package overlay

import (
	"net"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	gocmp "github.com/google/go-cmp/cmp/cmpopts"
)

func TestOrigins(t *testing.T) {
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
	set(t, Config{}, []*testNS{a, b, c}, []Peer{peer(1, "192.168.1.1"), peer(2, "192.168.1.2"), peer(3, "192.168.2.1")})

	changed := watch(t, a)
	if !noticed(t, changed, func() { a.f.Origins() }) { // triggers ARP resolution
		t.Fatal("Watch did not report the peer's resolved MAC address")
	}
	check := func() {
		t.Helper()
		want := []Origin{
			{Peer: "m2", Via: addr("10.64.2.0"), MACs: [][6]byte{vtep(addr("10.64.2.0")), mac(b.link("eth0").Attrs().HardwareAddr)}},
			{Peer: "m3", Via: addr("10.64.3.0"), MACs: [][6]byte{vtep(addr("10.64.3.0"))}},
		}
		if diff := cmp.Diff(want, a.f.Origins(), gocmp.EquateComparable(netip.Addr{})); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
	check()
	if !noticed(t, changed, func() {
		other := net.HardwareAddr{2, 0, 0, 0, 0, 9}
		must(t, b.h.LinkSetHardwareAddr(b.link("eth0"), other))
		must(t, a.h.NeighSet(neighbor(step{addr: addr("192.168.1.2"), mac: mac(other)}, a.link("eth0").Attrs().Index)))
	}) {
		t.Error("Watch did not report the changed MAC address")
	}
	check()
}
