//go:build kernel

package loadbalancer

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// neighbor returns another host on the node's link. It routes the cluster's addresses to the node.
func (m *testNode) neighbor() netns.NsHandle {
	ns := newNS(m.t)
	must(m.t, m.ns, func() error {
		veth := netlink.NewVeth(netlink.LinkAttrs{Name: "eth0"})
		veth.PeerName = "eth0"
		veth.PeerNamespace = netlink.NsFd(ns)
		return netlink.LinkAdd(veth)
	})
	run(m.t, m.ns, "ip link set eth0 up; ip addr add 192.0.2.1/24 dev eth0; ip route add default via 192.0.2.9")
	run(m.t, ns, "ip link set eth0 up; ip addr add 192.0.2.9/24 dev eth0; ip route add default via 192.0.2.1")
	return ns
}

func TestNeighborReachesOnlyPublishedPorts(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	neighbor := m.neighbor()
	serve(t, m.pod("10.64.0.1"), ":80", "web")
	web := Service{Endpoints: ports("10.64.0.1:80"), External: true}
	cfg := m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): web, {Protocol: TCP, Port: 8080}: web})
	table := m.table()
	m.set(table, cfg)
	wantReply(t, neighbor, "tcp", "10.64.0.1:80", "192.0.2.9 to web")

	cfg.PublishedOnly = true
	m.set(table, cfg)
	wantReply(t, neighbor, "tcp", "192.0.2.1:8080", "192.0.2.9 to web")
	for _, addr := range []string{"10.64.0.1:80", "10.96.0.7:80"} {
		if got, err := requestDropped(t, neighbor, "tcp", addr); err == nil {
			t.Errorf("%s answers: %q", addr, got)
		}
	}

	serve(t, neighbor, ":81", "neighbor")
	wantReply(t, m.pods["10.64.0.1"], "tcp", "192.0.2.9:81", "192.0.2.1 to neighbor")
}

func TestDeniedConnectionsAreNoted(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	web := netip.MustParseAddrPort("10.64.0.1:80")
	serve(t, m.pod("10.64.0.1"), ":80", "web")
	member, foreign := m.pod("10.64.0.2"), m.pod("10.64.0.3")

	cfg := m.config(nil)
	class := Class{Name: "project", Rules: []Rule{{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.2")}}}}
	cfg.Policy = Policy{Ingress: map[netip.Addr]Class{web.Addr(): class}, Watched: []netip.Addr{web.Addr()}, Lenient: []netip.Addr{web.Addr()}}
	table := m.table()
	expectNoted := func(want ...Denied) {
		t.Helper()
		if got, err := table.TakeDenied(); err != nil || !slices.Equal(got, want) {
			t.Errorf("TakeDenied() = %v, %v, want %v", got, err, want)
		}
	}
	denied := Denied{Client: netip.MustParseAddr("10.64.0.3"), Protocol: TCP, Server: web}

	m.set(table, cfg)
	wantReply(t, member, "tcp", web.String(), "10.64.0.2 to web")
	wantReply(t, foreign, "tcp", web.String(), "10.64.0.3 to web")
	expectNoted(denied)
	expectNoted()

	cfg.Policy.Lenient = nil
	m.set(table, cfg)
	if got, err := requestDropped(t, foreign, "tcp", web.String()); err == nil {
		t.Errorf("the isolated Pod answers: %q", got)
	}
	expectNoted(denied)
}

func TestSubnetAddresses(t *testing.T) {
	t.Parallel()
	addr := netip.MustParseAddr
	m := newTestNode(t)
	neighbor := m.neighbor()
	run(t, m.ns, "ip addr add 172.18.0.1/32 dev lo")
	serve(t, m.ns, "172.18.0.1:81", "host")
	serve(t, m.pod("10.64.0.1"), ":80", "web")
	member, foreign := m.pod("10.64.0.2"), m.pod("10.64.0.3")

	cfg := m.config(map[Frontend]Service{
		{Addr: addr("10.96.0.7")}:   {Endpoints: ports("10.64.0.1:0")},
		{Protocol: TCP, Port: 8080}: {Endpoints: ports("10.64.0.1:80"), External: true},
	})
	cfg.Nodes = []netip.Addr{addr("192.0.2.1")}
	cfg.Aliases = []Alias{{Pod: addr("10.64.0.2"), Service: addr("10.96.0.7"), Addr: addr("172.18.0.2")}}
	cfg.Subnets = Subnets{
		Host:     map[netip.Addr]netip.Addr{addr("172.18.0.2"): addr("10.96.0.7")},
		Gateways: map[netip.Addr]netip.Addr{addr("10.64.0.1"): addr("172.18.0.1")},
		Sources: map[Ends]netip.Addr{
			{addr("10.64.0.2"), addr("10.64.0.1")}:  addr("172.18.0.3"),
			{addr("10.64.0.2"), addr("172.18.0.1")}: addr("172.18.0.3"),
		},
	}
	m.set(m.table(), cfg)

	wantReply(t, member, "tcp", "172.18.0.2:80", "172.18.0.3 to web")
	wantReply(t, member, "udp", "172.18.0.1:81", "172.18.0.3 to host")
	wantReply(t, m.ns, "tcp", "172.18.0.2:80", "172.18.0.1 to web")
	wantReply(t, foreign, "tcp", "192.0.2.1:8080", "172.18.0.1 to web")
	wantReply(t, neighbor, "tcp", "192.0.2.1:8080", "192.0.2.9 to web")
	wantReply(t, m.ns, "tcp", "192.0.2.1:8080", "192.0.2.1 to web")
}
