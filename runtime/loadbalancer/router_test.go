//go:build kernel

package loadbalancer

import (
	"bufio"
	"errors"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
)

var (
	routerAddr   = netip.MustParseAddr("169.254.53.80")
	routerSource = netip.MustParseAddr("10.64.0.255")
)

// dialAsRouter connects from the router's address and returns the server's greeting.
func (m *testNode) dialAsRouter(addr string, timeout time.Duration) (string, error) {
	d := net.Dialer{Timeout: timeout, LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(routerAddr, 0))}
	conn, err := inNS(m.t, m.ns, func() (net.Conn, error) { return d.Dial("tcp4", addr) })
	if err != nil {
		return "", err
	}
	defer conn.Close()
	line, err := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(line), err
}

func TestRouter(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	other := newNS(t)
	must(t, m.ns, func() error {
		veth := netlink.NewVeth(netlink.LinkAttrs{Name: "eth0"})
		veth.PeerName = "eth0"
		veth.PeerNamespace = netlink.NsFd(other)
		return netlink.LinkAdd(veth)
	})
	run(t, m.ns, "ip link set eth0 up; ip addr add 192.0.2.1/24 dev eth0; ip addr add 192.0.2.50/32 dev eth0; "+
		"ip addr add 169.254.53.80/32 dev lo scope host; ip route add 10.64.1.0/24 via 192.0.2.2")
	run(t, other, "ip link set lo up; ip link set eth0 up; ip addr add 192.0.2.2/24 dev eth0; "+
		"ip addr add 10.64.1.5/32 dev lo; ip route add default via 192.0.2.1")
	serve(t, other, ":80", "other")
	serve(t, m.pod("10.64.0.1"), ":80", "open")
	serve(t, m.pod("10.64.0.2"), ":80", "admitting")
	serve(t, m.pod("10.64.0.3"), ":80", "closed")
	serve(t, m.ns, ":7480", "host")

	cfg := m.config(map[Frontend]Service{
		{Protocol: TCP, Port: 30080}: {Endpoints: ports("10.64.0.2:80")},
		vip("192.0.2.50:80", TCP):    {Endpoints: ports("169.254.53.80:7480"), PreserveSource: true},
	})
	cfg.Router = routerAddr
	cfg.RouterSource = routerSource
	cfg.Floating = []netip.Addr{netip.MustParseAddr("192.0.2.50")}
	cfg.Policy.Ingress = map[netip.Addr]Class{
		netip.MustParseAddr("10.64.0.2"): {Name: "router", Rules: []Rule{{Peers: []netip.Addr{routerAddr, routerSource}}}},
		netip.MustParseAddr("10.64.0.3"): {Name: "none"},
	}
	for _, encrypted := range []string{"eth0", ""} {
		cfg.EncryptedLink = encrypted
		m.set(m.table(), cfg)
		for addr, want := range map[string]string{
			"10.64.0.1:80": "10.64.0.255 to open",
			"10.64.0.2:80": "10.64.0.255 to admitting",
			"10.64.1.5:80": "10.64.0.255 to other",
			"192.0.2.2:80": "192.0.2.1 to other",
		} {
			if got, err := m.dialAsRouter(addr, replyTimeout); got != want {
				t.Errorf("router to %s: got %q, %v; want %q", addr, got, err, want)
			}
		}
	}
	if got, err := m.dialAsRouter("192.0.2.1:7480", replyTimeout); !strings.HasSuffix(got, "to host") {
		t.Errorf("router to a host-network Pod: got %q, %v, want a reply from the host", got, err)
	}
	for _, addr := range []string{"127.0.0.1:7480", "169.254.53.80:7480", "192.0.2.1:30080"} {
		if got, err := m.dialAsRouter(addr, replyTimeout); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("router to %s: got %q, %v; want it refused", addr, got, err)
		}
	}
	if got, err := m.dialAsRouter("10.64.0.3:80", dropTimeout); err == nil {
		t.Errorf("the router reached an isolated Pod on its own node: %q", got)
	}
	if got, err := request(t, m.ns, "tcp", "10.64.0.3:80"); err != nil {
		t.Errorf("a probe of an isolated Pod failed: %q, %v", got, err)
	}
	for _, addr := range []string{"192.0.2.1:30080", "169.254.53.80:7480"} {
		if got, err := requestDropped(t, other, "tcp", addr); err == nil {
			t.Errorf("another host reached %s: %q", addr, got)
		}
	}
	wantReply(t, other, "tcp", "192.0.2.50:80", "192.0.2.2 to host")
	wantReply(t, m.pods["10.64.0.1"], "tcp", "192.0.2.50:80", "10.64.0.1 to host")
	if out := run(t, m.ns, "nft list table ip skein"); !strings.Contains(out, "snat to ip saddr map @router_source") {
		t.Errorf("nft does not list the source translation:\n%s", out)
	}
}
