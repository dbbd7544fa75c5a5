//go:build kernel

package loadbalancer

import (
	"bufio"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// twoNodes returns two nodes and a client on one link: 192.0.2.1 with Pods in 10.64.0.x, 192.0.2.2
// with Pods in 10.64.1.x, and the client at 192.0.2.9.
func twoNodes(t *testing.T) (a, b *testNode, client netns.NsHandle) {
	t.Helper()
	a = newTestNode(t)
	b = newTestNode(t)
	client = newNS(t)
	middle := newNS(t)
	run(t, middle, "ip link add br0 type bridge; ip link set br0 up")
	for i, ns := range []netns.NsHandle{a.ns, b.ns, client} {
		name := "p" + string(rune('0'+i))
		must(t, middle, func() error {
			veth := netlink.NewVeth(netlink.LinkAttrs{Name: name})
			veth.PeerName = "eth0"
			veth.PeerNamespace = netlink.NsFd(ns)
			return netlink.LinkAdd(veth)
		})
		run(t, middle, "ip link set "+name+" master br0; ip link set "+name+" up")
		run(t, ns, "ip link set lo up; ip link set eth0 up; ip addr add 192.0.2."+[]string{"1", "2", "9"}[i]+"/24 dev eth0")
	}
	run(t, a.ns, "ip route add 10.64.1.0/24 via 192.0.2.2")
	run(t, b.ns, "ip route add 10.64.0.0/24 via 192.0.2.1")
	return a, b, client
}

// asPeer returns the Peer that describes this node to another.
func (m *testNode) asPeer(block string) Peer {
	m.t.Helper()
	link, err := inNS(m.t, m.ns, func() (*net.Interface, error) { return net.InterfaceByName("eth0") })
	if err != nil {
		m.t.Fatal(err)
	}
	p := netip.MustParsePrefix(block)
	return Peer{Via: p.Addr(), MACs: [][6]byte{[6]byte(link.HardwareAddr)}, Blocks: []netip.Prefix{p}}
}

func TestClientAddressPreservedAcrossNodes(t *testing.T) {
	t.Parallel()
	a, b, client := twoNodes(t)
	localPod := a.pod("10.64.0.2")
	remotePod := b.pod("10.64.1.2")
	serve(t, remotePod, ":8080", "web")
	serve(t, localPod, ":8080", "here")
	front := Frontend{Protocol: TCP, Port: 80}
	datagrams := Frontend{Protocol: UDP, Port: 80}
	nodes := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	table := a.table()
	other := b.table()
	cfg := a.config(map[Frontend]Service{
		front: {Endpoints: ports("10.64.1.2:8080"), External: true}, datagrams: {Endpoints: ports("10.64.1.2:8080"), External: true},
		{Protocol: TCP, Port: 81}: {Endpoints: ports("10.64.0.2:8080"), External: true},
	})
	otherCfg := b.config(nil)
	cfg.Nodes = nodes
	otherCfg.Nodes = nodes
	a.set(table, cfg)
	b.set(other, otherCfg)
	wantReply(t, client, "tcp", "192.0.2.1:80", "192.0.2.1 to web") // masqueraded: no Peer returns replies yet
	wantReply(t, client, "tcp", "192.0.2.1:81", "192.0.2.9 to here")

	cfg.Peers = []Peer{b.asPeer("10.64.1.0/24")}
	otherCfg.Peers = []Peer{a.asPeer("10.64.0.0/24")}
	b.set(other, otherCfg)
	a.set(table, cfg)
	if !table.ReturnsReplies() {
		t.Fatal("the kernel does not support returning replies")
	}
	for range 3 {
		wantReply(t, client, "tcp", "192.0.2.1:80", "192.0.2.9 to web")
		wantReply(t, client, "udp", "192.0.2.1:80", "192.0.2.9 to web")
	}
	for name, from := range map[string]netns.NsHandle{"Pod": localPod, "same node": a.ns, "other node": b.ns} {
		if got, err := request(t, from, "tcp", "192.0.2.1:80"); err != nil || !strings.HasSuffix(got, "to web") {
			t.Errorf("request from %s = %q, %v, want a reply from web", name, got, err)
		}
	}
	conn, err := inNS(t, client, func() (net.Conn, error) { return net.Dial("tcp", "192.0.2.1:80") })
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	big := strings.Repeat("x", 3<<20) // covers segments larger than the MTU
	go func() { _, _ = conn.Write([]byte(big)) }()
	buf := make([]byte, 1<<20)
	for got := 0; got < len(big); {
		n, err := conn.Read(buf)
		got += n
		if err != nil {
			t.Fatalf("after %d bytes: %v", got, err)
		}
	}
}

// A client may use one source port for connections to different nodes. If both reach the same Pod,
// the Pod's node gives the second another port, which its replies must not keep.
func TestClientPortReusedAcrossNodes(t *testing.T) {
	t.Parallel()
	a, b, client := twoNodes(t)
	serve(t, b.pod("10.64.1.2"), ":8080", "web")
	services := map[Frontend]Service{{Protocol: TCP, Port: 80}: {Endpoints: ports("10.64.1.2:8080"), External: true}}
	cfg := a.config(services)
	otherCfg := b.config(services)
	cfg.Nodes = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	otherCfg.Nodes = cfg.Nodes
	cfg.Peers = []Peer{b.asPeer("10.64.1.0/24")}
	otherCfg.Peers = []Peer{a.asPeer("10.64.0.0/24")}
	a.set(a.table(), cfg)
	b.set(b.table(), otherCfg)
	reuse := func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1) })
	}
	for port, order := range map[int][]string{4000: {"192.0.2.2:80", "192.0.2.1:80"}, 4001: {"192.0.2.1:80", "192.0.2.2:80"}} {
		for _, addr := range order {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: port}, Control: reuse, Timeout: replyTimeout}
			conn, err := inNS(t, client, func() (net.Conn, error) { return dialer.Dial("tcp4", addr) })
			if err != nil {
				t.Fatalf("connect to %v from port %d: %v", order, port, err)
			}
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(replyTimeout))
			if got, err := bufio.NewReader(conn).ReadString('\n'); got != "192.0.2.9 to web\n" {
				t.Errorf("reply from %s to port %d = %q, %v, want the client's address", addr, port, got, err)
			}
		}
	}
}

func TestSourceRanges(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	external := m.outside()
	run(t, external, "ip addr add 192.0.2.77/24 dev eth0")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table := m.table()
	front := Frontend{Protocol: TCP, Port: 80}
	for _, tt := range []struct {
		sources string
		allowed bool
	}{{"", true}, {"192.0.2.9/32", true}, {"198.51.100.0/24 192.0.2.64/26", false}, {"192.0.2.9/32 192.0.2.0/28 192.0.2.0/24", true}, {"203.0.113.0/24", false}, {"", true}} {
		s := Service{Endpoints: ports("10.64.0.2:8080"), External: true}
		for _, text := range strings.Fields(tt.sources) {
			s.Sources = append(s.Sources, netip.MustParsePrefix(text))
		}
		m.set(table, m.config(map[Frontend]Service{front: s}))
		try := requestDropped
		if tt.allowed {
			try = request
		}
		got, err := try(t, external, "tcp", "192.0.2.1:80")
		if tt.allowed && got != "192.0.2.9 to web" || !tt.allowed && err == nil {
			t.Errorf("sources %q: got %q, %v; want allowed = %v", tt.sources, got, err, tt.allowed)
		}
	}
}

func TestFloatingAddressServesOnlyServices(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	external := m.outside()
	run(t, m.ns, "ip addr add 192.0.2.50/32 dev eth0")
	serve(t, m.ns, ":22", "machine")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table := m.table()
	cfg := m.config(map[Frontend]Service{vip("192.0.2.50:80", TCP): {Endpoints: ports("10.64.0.2:8080"), External: true}})
	cfg.Floating = []netip.Addr{netip.MustParseAddr("192.0.2.50")}
	m.set(table, cfg)
	wantReply(t, external, "tcp", "192.0.2.50:80", "192.0.2.9 to web")
	wantReply(t, external, "tcp", "192.0.2.1:22", "192.0.2.9 to machine")
	if got, err := requestDropped(t, external, "tcp", "192.0.2.50:22"); err == nil {
		t.Errorf("reached %q at the floating address", got)
	}
}

func TestPodsCannotReachTheTunnelPortOfOtherNodes(t *testing.T) {
	t.Parallel()
	a, b, _ := twoNodes(t)
	pod := a.pod("10.64.0.2")
	serve(t, b.ns, ":4789", "tunnel")
	serve(t, b.ns, ":4790", "other")
	cfg := a.config(nil)
	cfg.Nodes = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	cfg.TunnelLink = "sk-vx"
	cfg.Tunneled = cfg.Nodes[1:]
	a.set(a.table(), cfg)
	wantReply(t, pod, "udp", "192.0.2.2:4790", "192.0.2.1 to other")
	wantReply(t, a.ns, "udp", "192.0.2.2:4789", "192.0.2.1 to tunnel")
	if got, err := requestDropped(t, pod, "udp", "192.0.2.2:4789"); err == nil {
		t.Errorf("a Pod reaches the tunnel port: %q", got)
	}
}

func TestOnlyTheClustersVXLANIsProtected(t *testing.T) {
	t.Parallel()
	a, b, outsider := twoNodes(t)
	pod := a.pod("10.64.0.2")
	serve(t, a.ns, ":4789", "tunnel")
	cfg := a.config(nil)
	cfg.Nodes = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	a.set(a.table(), cfg)
	const swarm = 4097
	for name, tt := range map[string]struct {
		from   netns.NsHandle
		id     uint32
		passes bool
	}{
		"node":                      {b.ns, cfg.TunnelID, true},
		"outsider":                  {outsider, cfg.TunnelID, false},
		"outsider, another network": {outsider, swarm, true},
		"Pod":                       {pod, cfg.TunnelID, false},
		"Pod, another network":      {pod, swarm, false},
	} {
		conn, err := inNS(t, tt.from, func() (net.Conn, error) { return net.Dial("udp", "192.0.2.1:4789") })
		if err != nil {
			t.Fatal(err)
		}
		timeout := dropTimeout
		if tt.passes {
			timeout = replyTimeout
		}
		conn.SetDeadline(time.Now().Add(timeout))
		if _, err := conn.Write([]byte{8, 0, 0, 0, byte(tt.id >> 16), byte(tt.id >> 8), byte(tt.id), 0}); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 64)); (err == nil) != tt.passes {
			t.Errorf("%s: read reply: %v; want the packet to pass: %t", name, err, tt.passes)
		}
		conn.Close()
	}
}
