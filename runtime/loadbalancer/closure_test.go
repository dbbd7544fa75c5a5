//go:build kernel

package loadbalancer

import (
	"bufio"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
)

func TestClosedPods(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	web, db, other := m.pod("10.64.0.1"), m.pod("10.64.0.2"), m.pod("10.64.0.3")
	run(t, m.ns, "ip addr add 192.0.2.1/32 dev lo; ip addr add 169.254.53.53/32 dev lo; echo 0 > /proc/sys/net/ipv4/icmp_ratelimit")
	serve(t, web, ":80", "web")
	serve(t, db, ":80", "db")
	serve(t, db, ":81", "db")
	serve(t, other, ":80", "other")
	serve(t, m.ns, "192.0.2.1:80", "host")
	serve(t, m.ns, "169.254.53.53:7353", "resolver")

	project := []netip.Addr{netip.MustParseAddr("10.64.0.1"), netip.MustParseAddr("10.64.0.2")}
	dbService := vip("10.96.0.2:80", TCP)
	cfg := m.config(map[Frontend]Service{
		dbService: {Endpoints: ports("10.64.0.2:80")}, vip("10.96.0.3:80", TCP): {Hold: true},
	})
	anyone := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
	cfg.Policy.Ingress = map[netip.Addr]Class{project[1]: {Name: "80", Rules: []Rule{{Nets: anyone, Ports: []PortRange{{TCP, 80, 80}, {UDP, 80, 80}}}}}}
	cfg.Policy.Egress = map[netip.Addr]Class{project[0]: {Name: "all", Rules: []Rule{{Nets: anyone}}}}
	table := m.table()
	if got, _, err := table.ClosedPods(); err != nil || len(got) > 0 {
		t.Errorf("ClosedPods() without a table = %v, %v", got, err)
	}
	m.set(table, cfg)
	outgoing, incoming := establish(t, web, "10.64.0.3:80"), establish(t, other, "10.64.0.2:80")

	cfg.Closures = Closures{Closed: map[netip.Addr][]netip.Addr{project[0]: project, project[1]: project}, Paused: map[Frontend][]netip.Addr{dbService: project}}
	m.set(table, cfg)
	if got, _, err := m.table().ClosedPods(); err != nil || len(got) != 2 || !slices.Contains(got, project[0]) {
		t.Errorf("ClosedPods() = %v, %v, want %v", got, err, project)
	}

	wantReply(t, web, "tcp", "10.96.0.2:80", "10.64.0.1 to db")
	wantReply(t, db, "tcp", "10.96.0.2:80", "169.254.1.1 to db")
	if _, err := requestDropped(t, web, "tcp", "10.64.0.2:81"); !os.IsTimeout(err) {
		t.Errorf("port that a policy denies: got %v, want a timeout", err)
	}
	for _, network := range []string{"tcp", "udp"} {
		wantReply(t, web, network, "10.64.0.2:80", "10.64.0.1 to db")
		wantReply(t, web, network, "169.254.53.53:53", "10.64.0.1 to resolver")
		for _, addr := range []string{"10.64.0.3:80", "192.0.2.1:80", "10.96.0.3:80"} {
			if _, err := request(t, web, network, addr); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("%s to %s: got %v, want it refused", network, addr, err)
			}
		}
	}

	// A missing reply would not show that the request was blocked.
	run(t, db, `nft 'add table ip test; add chain ip test in { type filter hook input priority 0; }; add rule ip test in ip saddr != 10.64.0.1 counter'`)
	for _, client := range []netns.NsHandle{other, m.ns} {
		for _, network := range []string{"tcp", "udp"} {
			if got, err := requestDropped(t, client, network, "10.64.0.2:80"); err == nil {
				t.Errorf("%s into the project: got %q", network, got)
			}
		}
	}
	if err := echoWithin(incoming, dropTimeout); !os.IsTimeout(err) {
		t.Errorf("established incoming connection: got %v, want a timeout", err)
	}
	run(t, db, "nft list table ip test | grep 'packets 0 '")
	if err := echoWithin(outgoing, replyTimeout); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("established outgoing connection: got %v, want a reset", err)
	}

	cfg.Closures = Closures{}
	m.set(table, cfg)
	wantReply(t, web, "tcp", "10.64.0.3:80", "10.64.0.1 to other")
	wantReply(t, other, "tcp", "10.96.0.2:80", "10.64.0.3 to db")
}

// establish connects to a server of serve, and reads its greeting.
func establish(t *testing.T, ns netns.NsHandle, addr string) net.Conn {
	t.Helper()
	conn, err := inNS(t, ns, func() (net.Conn, error) { return net.DialTimeout("tcp", addr, replyTimeout) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })

	if _, err := bufio.NewReader(conn).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	return conn
}

func echoWithin(conn net.Conn, timeout time.Duration) error {
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if _, err := conn.Write([]byte("?")); err != nil {
		return err
	}
	_, err := conn.Read(make([]byte, 1))
	return err
}

func TestPausedFrontend(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	member, client := m.pod("10.64.0.1"), m.pod("10.64.0.2")
	serve(t, m.pod("10.64.0.9"), ":80", "web")
	service := vip("10.96.0.7:80", TCP)
	cfg := m.config(map[Frontend]Service{service: {Endpoints: ports("10.64.0.9:80")}})
	cfg.Closures.Paused = map[Frontend][]netip.Addr{service: {netip.MustParseAddr("10.64.0.1")}}
	table := m.table()
	m.set(table, cfg)

	held := make(chan struct{}, 100)
	done := make(chan error)
	go func() { done <- table.Hold(t.Context(), func(Frontend, uint16) { held <- struct{}{} }) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})

	wantReply(t, member, "tcp", "10.96.0.7:80", "10.64.0.1 to web")
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		wantReply(t, client, "tcp", "10.96.0.7:80", "10.64.0.2 to web")
	}()
	select {
	case <-held:
	case <-answered:
		t.Fatal("the connection was not held")
	}

	// From now on only the held packet can open the connection.
	run(t, client, `nft 'add table ip test; add chain ip test out { type filter hook output priority 0; }; add rule ip test out tcp flags syn drop'`)
	cfg.Closures = Closures{}
	m.set(table, cfg)
	<-answered
}
