//go:build kernel

package loadbalancer

import (
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"
)

// fromPort connects to addr from the given source port.
func (m *testNode) fromPort(port int, addr string) *net.TCPConn {
	m.t.Helper()
	conn, err := inNS(m.t, m.ns, func() (net.Conn, error) {
		d := net.Dialer{LocalAddr: &net.TCPAddr{Port: port}, Timeout: replyTimeout}
		return d.Dial("tcp4", addr)
	})
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(replyTimeout))
	return conn.(*net.TCPConn)
}

func readString(t *testing.T, conn io.Reader) string {
	t.Helper()
	buf := make([]byte, 64)
	n, err := conn.Read(buf)
	if err != nil {
		t.Error(err)
	}
	return string(buf[:n])
}

// A client that reuses its port opens a connection with the same original tuple as the old one.
// Deleting the old flow must not break the new connection, even though the kernel's entry for it
// usually has the same memory address.
func TestDeleteFlowsSparesReusedPort(t *testing.T) {
	m := newTestNode(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080", "10.64.0.3:8080")}}))
	k, err := table.openConntrack()
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	previous := ""
	for range 40 {
		old, err := k.flows()
		if err != nil {
			t.Fatal(err)
		}
		conn := m.fromPort(4000, "10.96.0.7:80")
		current := readString(t, conn)
		if previous != "" && current != previous {
			if _, err := k.deleteFlows(old); err != nil {
				t.Error(err)
			}
			_, _ = conn.Write([]byte("still there?"))
			if got := readString(t, conn); got != "still there?" {
				t.Fatalf("read %q after deleting the old flow, want the new connection to echo the data", got)
			}
		}
		previous = current
		_ = conn.SetLinger(0)
		_ = conn.Close()
	}
}

func TestForgetDeletedEndpoint(t *testing.T) {
	m := newTestNode(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "10.64.0.2")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080")}}))
	readString(t, m.fromPort(4000, "10.96.0.7:80"))
	deleted := []netip.Addr{netip.MustParseAddr("10.64.0.2")}
	other := []netip.Addr{netip.MustParseAddr("10.64.0.3")}
	for _, tt := range []struct {
		desc         string
		deleted, udp []netip.Addr
		want         uint
	}{{"to another endpoint", other, nil, 0}, {"over UDP", other, deleted, 0}, {"over any protocol", deleted, deleted, 1}, {"already deleted", deleted, nil, 0}} {
		if n, err := table.Forget(Stale{Deleted: tt.deleted, UDP: tt.udp}); n != tt.want || err != nil {
			t.Errorf("connections %s: Forget() = %d, %v; want %d", tt.desc, n, err, tt.want)
		}
	}
}

func TestConnectionsHaveTheAddressesOfTheirSockets(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	db, web := m.pod("10.64.0.1"), m.pod("10.64.0.2")
	serve(t, db, ":5432", "db")
	addr := netip.MustParseAddr
	dbService, webService := addr("10.96.0.6"), addr("10.96.0.7")
	cfg := m.config(map[Frontend]Service{
		{Addr: dbService}:  {Endpoints: ports("10.64.0.1:0")},
		{Addr: webService}: {Endpoints: ports("10.64.0.2:0")},
	})
	cfg.Aliases = []Alias{{Pod: addr("10.64.0.1"), Service: webService, Addr: webService, Sources: []netip.Addr{addr("10.64.0.2")}}}
	table := m.table()
	m.set(table, cfg)

	conn, err := inNS(t, web, func() (net.Conn, error) {
		d := net.Dialer{LocalAddr: &net.TCPAddr{Port: 4000}, Timeout: replyTimeout}
		return d.Dial("tcp4", "10.96.0.6:5432")
	})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	wantReply(t, web, "udp", "10.96.0.6:5432", "10.96.0.7 to db") // not a connection

	at := netip.MustParseAddrPort
	for peer, want := range map[string][]Connection{
		"10.64.0.1": {{Local: at("10.64.0.2:4000"), Remote: at("10.96.0.6:5432")}},
		"10.64.0.2": {{Local: at("10.64.0.1:5432"), Remote: at("10.96.0.7:4000")}},
		"10.64.0.3": nil,
	} {
		if got, err := table.Connections([]netip.Addr{addr(peer)}); !slices.Equal(got, want) || err != nil {
			t.Errorf("Connections(%s) = %v, %v; want %v", peer, got, err, want)
		}
	}
}

// udpClient sends all its datagrams from one source port.
type udpClient struct {
	*testing.T
	conn net.Conn
}

func (m *testNode) dialUDP(from netns.NsHandle, to string) udpClient {
	m.t.Helper()
	conn, err := inNS(m.t, from, func() (net.Conn, error) { return net.Dial("udp4", to) })
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = conn.Close() })
	return udpClient{m.t, conn}
}

// ping sends a datagram and returns the name of the server that replies within the timeout, or "".
func (c udpClient) ping(timeout time.Duration) string {
	buf := make([]byte, 64)
	for range 2 { // the first attempt may get the ICMP error for the previous datagram
		if _, err := c.conn.Write([]byte("?")); err == nil {
			_ = c.conn.SetReadDeadline(time.Now().Add(timeout))
			if n, err := c.conn.Read(buf); err == nil {
				_, name, _ := strings.Cut(strings.TrimSpace(string(buf[:n])), " to ")
				return name
			}
		}
	}
	return ""
}

func TestUDPFlowFollowsCurrentEndpoint(t *testing.T) {
	m := newTestNode(t)
	external := m.outside()
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	m.set(table, m.config(nil))
	node := Frontend{Protocol: UDP, Port: 5514}
	other := Frontend{Protocol: UDP, Port: 5515}
	client, otherClient := m.dialUDP(external, "192.0.2.1:5514"), m.dialUDP(external, "192.0.2.1:5515")
	setEndpoint := func(to string) {
		t.Helper()
		c := Change{Delete: []Frontend{node}}
		var endpoints []netip.Addr
		if to != "" {
			c = Change{Put: map[Frontend]Service{node: {Endpoints: ports(to + ":8080")}}}
			endpoints = []netip.Addr{netip.MustParseAddr(to)}
		}
		if err := table.Apply(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		if _, err := table.Forget(Stale{Current: map[Frontend][]netip.Addr{node: endpoints}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{other: {Endpoints: ports("10.64.0.2:8080")}}}); err != nil {
		t.Fatal(err)
	}
	if got := otherClient.ping(replyTimeout); got != "one" {
		t.Fatalf("other port: reply from %q, want one", got)
	}
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{other: {Endpoints: ports("10.64.0.3:8080")}}}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ to, want string }{{"", ""}, {"10.64.0.2", "one"}, {"10.64.0.3", "two"}, {"", ""}, {"10.64.0.2", "one"}} {
		setEndpoint(tt.to)
		timeout := replyTimeout
		if tt.want == "" {
			timeout = dropTimeout
		}
		if got := client.ping(timeout); got != tt.want {
			t.Errorf("with endpoint %q: got a reply from %q, want only the current endpoint to reply", tt.to, got)
		}
		if got := otherClient.ping(replyTimeout); got != "one" {
			t.Errorf("other port: reply from %q, want its endpoint unchanged", got)
		}
	}
}
