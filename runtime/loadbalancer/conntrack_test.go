//go:build kernel

package loadbalancer

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"
)

// fromPort connects from a port of the client's own choice.
func (m *machine) fromPort(port int, addr string) *net.TCPConn {
	m.t.Helper()
	conn, err := in(m.t, m.ns, func() (net.Conn, error) {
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

func hear(t *testing.T, conn io.Reader) string {
	t.Helper()
	buf := make([]byte, 64)
	n, err := conn.Read(buf)
	if err != nil {
		t.Error(err)
	}
	return string(buf[:n])
}

// Its new connection looks like the old one to the kernel, too: mostly it has the same
// place in memory.
func TestAPortUsedAnewIsNotTakenForItsOldConnection(t *testing.T) {
	m := newMachine(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080", "10.64.0.3:8080")}}))
	k, err := table.tracker()
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	was := ""
	for range 40 {
		old, err := k.flows()
		if err != nil {
			t.Fatal(err)
		}
		conn := m.fromPort(4000, "10.96.0.7:80")
		is := hear(t, conn)
		if was != "" && is != was {
			if _, err := k.end(old); err != nil {
				t.Error(err)
			}
			_, _ = conn.Write([]byte("still there?"))
			if got := hear(t, conn); got != "still there?" {
				t.Fatalf("heard %q after the old connection was ended", got)
			}
		}
		was = is
		_ = conn.SetLinger(0)
		_ = conn.Close()
	}
}

func TestConnectionsToWhoIsGoneAreForgotten(t *testing.T) {
	m := newMachine(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "10.64.0.2")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080")}}))
	hear(t, m.fromPort(4000, "10.96.0.7:80"))
	gone, other := []netip.Addr{netip.MustParseAddr("10.64.0.2")}, []netip.Addr{netip.MustParseAddr("10.64.0.3")}
	for _, tt := range []struct {
		what      string
		gone, udp []netip.Addr
		want      uint
	}{{"of another", other, nil, 0}, {"by UDP", other, gone, 0}, {"of any protocol", gone, gone, 1}, {"once more", gone, nil, 0}} {
		if n, err := table.Forget(Stale{Gone: tt.gone, UDP: tt.udp}); n != tt.want || err != nil {
			t.Errorf("connections %s: %d forgotten, %v; want %d", tt.what, n, err, tt.want)
		}
	}
}

// teller sends datagrams from one port, and never from another.
type teller struct {
	*testing.T
	conn net.Conn
}

func (m *machine) tells(from netns.NsHandle, to string) teller {
	m.t.Helper()
	conn, err := in(m.t, from, func() (net.Conn, error) { return net.Dial("udp4", to) })
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = conn.Close() })
	return teller{m.t, conn}
}

// says returns the name of the server that replies within the timeout, or "".
func (c teller) says(timeout time.Duration) string {
	buf := make([]byte, 64)
	for range 2 { // the first time it may be told that the last one was refused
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

func TestWhoKeepsOnSendingIsHeardByWhoIsThereNow(t *testing.T) {
	m := newMachine(t)
	far := m.outside()
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	m.set(table, m.config(nil))
	node, other := Frontend{Protocol: UDP, Port: 5514}, Frontend{Protocol: UDP, Port: 5515}
	client, stays := m.tells(far, "192.0.2.1:5514"), m.tells(far, "192.0.2.1:5515")
	lead := func(to string) {
		t.Helper()
		c, led := Change{Delete: []Frontend{node}}, []netip.Addr(nil)
		if to != "" {
			c = Change{Put: map[Frontend]Service{node: {Endpoints: ports(to + ":8080")}}}
			led = []netip.Addr{netip.MustParseAddr(to)}
		}
		if err := table.Apply(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		if _, err := table.Forget(Stale{Led: map[Frontend][]netip.Addr{node: led}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{other: {Endpoints: ports("10.64.0.2:8080")}}}); err != nil {
		t.Fatal(err)
	}
	if got := stays.says(replyTimeout); got != "one" {
		t.Fatalf("at another port answers %q", got)
	}
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{other: {Endpoints: ports("10.64.0.3:8080")}}}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ to, want string }{{"", ""}, {"10.64.0.2", "one"}, {"10.64.0.3", "two"}, {"", ""}, {"10.64.0.2", "one"}} {
		lead(tt.to)
		timeout := replyTimeout
		if tt.want == "" {
			timeout = dropTimeout
		}
		if got := client.says(timeout); got != tt.want {
			t.Errorf("once its port leads to %q, %q answers", tt.to, got)
		}
		if got := stays.says(replyTimeout); got != "one" {
			t.Errorf("at another port answers %q, and was not to change", got)
		}
	}
}
