//go:build kernel

package loadbalancer

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// joined are two machines and a client on one link: 192.0.2.1, with the Pods 10.64.0.x,
// 192.0.2.2, with 10.64.1.x, and 192.0.2.9.
func joined(t *testing.T) (a, b *machine, client netns.NsHandle) {
	t.Helper()
	a, b, client = newMachine(t), newMachine(t), newNS(t)
	middle := newNS(t)
	run(t, middle, "ip link add br0 type bridge; ip link set br0 up")
	for i, ns := range []netns.NsHandle{a.ns, b.ns, client} {
		name := "p" + string(rune('0'+i))
		must(t, middle, func() error {
			veth := netlink.NewVeth(netlink.LinkAttrs{Name: name})
			veth.PeerName, veth.PeerNamespace = "eth0", netlink.NsFd(ns)
			return netlink.LinkAdd(veth)
		})
		run(t, middle, "ip link set "+name+" master br0; ip link set "+name+" up")
		run(t, ns, "ip link set lo up; ip link set eth0 up; ip addr add 192.0.2."+[]string{"1", "2", "9"}[i]+"/24 dev eth0")
	}
	run(t, a.ns, "ip route add 10.64.1.0/24 via 192.0.2.2")
	run(t, b.ns, "ip route add 10.64.0.0/24 via 192.0.2.1")
	return a, b, client
}

// asPeer is how another machine knows this one.
func (m *machine) asPeer(block string) Peer {
	m.t.Helper()
	link, err := in(m.t, m.ns, func() (*net.Interface, error) { return net.InterfaceByName("eth0") })
	if err != nil {
		m.t.Fatal(err)
	}
	p := netip.MustParsePrefix(block)
	return Peer{Via: p.Addr(), MACs: [][6]byte{[6]byte(link.HardwareAddr)}, Blocks: []netip.Prefix{p}}
}

func TestAPodOfAnotherMachineSeesTheClient(t *testing.T) {
	t.Parallel()
	a, b, client := joined(t)
	near, far := a.pod("10.64.0.2"), b.pod("10.64.1.2")
	serve(t, far, ":8080", "web")
	serve(t, near, ":8080", "here")
	front := Frontend{Protocol: TCP, Port: 80}
	datagrams := Frontend{Protocol: UDP, Port: 80}
	nodes := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	table, other := a.table(), b.table()
	cfg, theirs := a.config(map[Frontend]Service{
		front: {Endpoints: ports("10.64.1.2:8080"), Outside: true}, datagrams: {Endpoints: ports("10.64.1.2:8080"), Outside: true},
		{Protocol: TCP, Port: 81}: {Endpoints: ports("10.64.0.2:8080"), Outside: true},
	}), b.config(nil)
	cfg.Nodes, theirs.Nodes = nodes, nodes
	a.set(table, cfg)
	b.set(other, theirs)
	wants(t, client, "tcp", "192.0.2.1:80", "192.0.2.1 to web") // nobody has said that answers find back
	wants(t, client, "tcp", "192.0.2.1:81", "192.0.2.9 to here")

	cfg.Peers, theirs.Peers = []Peer{b.asPeer("10.64.1.0/24")}, []Peer{a.asPeer("10.64.0.0/24")}
	b.set(other, theirs)
	a.set(table, cfg)
	if !table.Returns() {
		t.Fatal("the kernel cannot hand answers back")
	}
	for range 3 {
		wants(t, client, "tcp", "192.0.2.1:80", "192.0.2.9 to web")
		wants(t, client, "udp", "192.0.2.1:80", "192.0.2.9 to web")
	}
	for name, from := range map[string]netns.NsHandle{"a Pod": near, "the machine": a.ns, "another machine": b.ns} {
		if got, err := ask(t, from, "tcp", "192.0.2.1:80"); err != nil || !strings.HasSuffix(got, "to web") {
			t.Errorf("from %s: %q, %v", name, got, err)
		}
	}
	conn, err := in(t, client, func() (net.Conn, error) { return net.Dial("tcp", "192.0.2.1:80") })
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	big := strings.Repeat("x", 3<<20) // segments larger than a packet go through, too
	go func() { _, _ = conn.Write([]byte(big)) }()
	buf := make([]byte, 1<<20)
	for got := 0; got < len(big); {
		n, err := conn.Read(buf)
		if got += n; err != nil {
			t.Fatalf("after %d bytes: %v", got, err)
		}
	}
}

func TestOnlySomeMayConnect(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	far := m.outside()
	run(t, far, "ip addr add 192.0.2.77/24 dev eth0")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table, front := m.table(), Frontend{Protocol: TCP, Port: 80}
	for _, tt := range []struct {
		sources string
		let     bool
	}{{"", true}, {"192.0.2.9/32", true}, {"198.51.100.0/24 192.0.2.64/26", false}, {"192.0.2.9/32 192.0.2.0/28 192.0.2.0/24", true}, {"203.0.113.0/24", false}, {"", true}} {
		s := Service{Endpoints: ports("10.64.0.2:8080"), Outside: true}
		for _, text := range strings.Fields(tt.sources) {
			s.Sources = append(s.Sources, netip.MustParsePrefix(text))
		}
		m.set(table, m.config(map[Frontend]Service{front: s}))
		try := askDropped
		if tt.let {
			try = ask
		}
		got, err := try(t, far, "tcp", "192.0.2.1:80")
		if tt.let && got != "192.0.2.9 to web" || !tt.let && err == nil {
			t.Errorf("from %q: got %q, %v; want let through %v", tt.sources, got, err, tt.let)
		}
	}
}

func TestAFloatingAddressIsOfServicesAlone(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	far := m.outside()
	run(t, m.ns, "ip addr add 192.0.2.50/32 dev eth0")
	serve(t, m.ns, ":22", "machine")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table, cfg := m.table(), m.config(map[Frontend]Service{vip("192.0.2.50:80", TCP): {Endpoints: ports("10.64.0.2:8080"), Outside: true}})
	cfg.Floating = []netip.Addr{netip.MustParseAddr("192.0.2.50")}
	m.set(table, cfg)
	wants(t, far, "tcp", "192.0.2.50:80", "192.0.2.9 to web")
	wants(t, far, "tcp", "192.0.2.1:22", "192.0.2.9 to machine")
	if got, err := askDropped(t, far, "tcp", "192.0.2.50:22"); err == nil {
		t.Errorf("at the Service's address one reaches %q", got)
	}
}

func TestPodsCannotReachTheTunnelPortOfOtherNodes(t *testing.T) {
	t.Parallel()
	a, b, _ := joined(t)
	pod := a.pod("10.64.0.2")
	serve(t, b.ns, ":4789", "tunnel")
	serve(t, b.ns, ":4790", "other")
	cfg := a.config(nil)
	cfg.Nodes = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	cfg.TunnelLink, cfg.Tunneled = "sk-vx", cfg.Nodes[1:]
	a.set(a.table(), cfg)
	wants(t, pod, "udp", "192.0.2.2:4790", "192.0.2.1 to other")
	wants(t, a.ns, "udp", "192.0.2.2:4789", "192.0.2.1 to tunnel")
	if got, err := askDropped(t, pod, "udp", "192.0.2.2:4789"); err == nil {
		t.Errorf("a Pod reaches the tunnel port: %q", got)
	}
}
