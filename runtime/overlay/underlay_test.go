//go:build kernel

package overlay

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestAdvertisedAddressBehindNAT(t *testing.T) {
	t.Parallel()
	a := host(t)
	router(t).attach(a, "west", "192.168.1.254/24", "192.168.1.1/24")
	config := Config{Self: peer(1, "203.0.113.1"), Peers: []Peer{peer(2, "203.0.113.2")}, Pods: pods, Services: services}
	for range 2 { // on the second pass the address is on lo
		must(t, a.f.Set(t.Context(), config))
		checkInSync(t, a)
		if got := a.link(VXLANLink).(*netlink.Vxlan).SrcAddr.String(); got != "192.168.1.1" || a.f.Link() != "eth0" {
			t.Errorf("the tunnel sends from %s on %s, want the private address on eth0", got, a.f.Link())
		}
	}
	if err := a.reach("203.0.113.1", a.echo(), 1400); err != nil {
		t.Errorf("the node does not reach its own public address: %v", err)
	}
	must(t, a.f.Remove())
	if left, err := a.h.AddrList(a.link("lo"), netlink.FAMILY_V4); err != nil || len(left) != 1 {
		t.Errorf("addresses on lo after Remove = %v, %v, want only 127.0.0.1", left, err)
	}

	config.Self = peer(1, "192.168.1.2")
	if err := a.f.Set(t.Context(), config); err == nil {
		t.Error("a neighbor's address was accepted as a NAT address")
	}
}

func TestAdvertisedAddressOnLoopback(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	nodes := []*testNS{a, b}
	peers := []Peer{peer(1, "192.0.2.1"), peer(2, "192.0.2.2")}
	for i, m := range nodes {
		m.address("lo", peers[i].Addr.String()+"/32")
	}

	set(t, Config{}, nodes[:1], peers[:1])
	checkInSync(t, a)
	if a.f.MTU() != 1500 {
		t.Errorf("MTU without any interface = %d, want 1500", a.f.MTU())
	}
	client := a.pod("10.64.1.5", 1350)
	must(t, client.reach("10.64.1.6", a.pod("10.64.1.6", 1350).echo(), 1300))

	// The interfaces between the nodes have no addresses, and the default route is on another one.
	cable(a, "fabric", "", b, "fabric", "")
	router(t).attach(a, "west", "192.168.1.254/24", "192.168.1.1/24")
	for i, m := range nodes {
		link := m.link("fabric")
		must(t, m.h.LinkSetMTU(link, 1400))
		must(t, m.h.RouteAdd(&netlink.Route{Dst: ipNet(netip.PrefixFrom(peers[1-i].Addr, 32)), LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK}))
	}
	set(t, Config{}, nodes, peers)
	checkInSync(t, a, b)
	for _, m := range nodes {
		if m.f.Link() != "fabric" || m.f.MTU() != 1350 {
			t.Errorf("uplink = %s with Pod MTU %d, want fabric and 1350", m.f.Link(), m.f.MTU())
		}
	}
	must(t, client.reach("10.64.2.7", b.pod("10.64.2.7", 1350).echo(), 1350))

	must(t, a.f.Remove())
	if left, err := a.h.AddrList(a.link("lo"), netlink.FAMILY_V4); err != nil || len(left) != 2 {
		t.Errorf("addresses on lo after Remove = %v, %v, want 127.0.0.1 and the administrator's", left, err)
	}
}

func TestTunnelBetweenNodesOnOneLink(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	bridge(t, map[*testNS]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	peers[0].Probe = addr("10.79.240.1")
	peers[1].Probe = addr("10.79.240.2")
	tunneled := func(to netip.Addr) bool {
		routes, err := a.h.RouteGet(to.AsSlice())
		must(t, err)
		return slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.LinkIndex == a.link(VXLANLink).Attrs().Index })
	}
	for _, mtu := range []int{1500, 1450} {
		fallback := mtu == 1450
		peers[0].Tunnel = fallback
		peers[1].Tunnel = fallback
		set(t, Config{}, []*testNS{a, b}, peers)
		checkInSync(t, a, b)
		if probe, pod := tunneled(peers[1].Probe), tunneled(addr("10.64.2.5")); !probe || pod != fallback || a.f.MTU() != mtu {
			t.Errorf("with Tunnel = %t: probe tunneled = %t, Pods tunneled = %t, MTU = %d; want the probe "+
				"always tunneled, and tunneled Pods with MTU 1450 only if Tunnel is set", fallback, probe, pod, a.f.MTU())
		}
	}
}
