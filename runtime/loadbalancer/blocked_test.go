//go:build kernel

package loadbalancer

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/vishvananda/netns"
)

func wantBlocked(t *testing.T, table *Table, wantComplete bool, want ...string) {
	t.Helper()
	attempts, complete, err := table.TakeBlocked()
	if err != nil || complete != wantComplete {
		t.Errorf("TakeBlocked() is complete: %t, %v; want %t", complete, err, wantComplete)
	}

	var got []string
	for _, a := range attempts {
		got = append(got, fmt.Sprint(a.Pod, a.Protocol, a.To, a.Count))
	}
	if diff := cmp.Diff(want, got, cmpopts.SortSlices(func(a, b string) bool { return a < b })); diff != "" {
		t.Errorf("blocked attempts (-want +got):\n%s", diff)
	}
}

func wantRejected(t *testing.T, ns netns.NsHandle, network, addr string) {
	t.Helper()
	if _, err := request(t, ns, network, addr); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("%s to %s: got %v, want it refused", network, addr, err)
	}
}

func sendDatagrams(t *testing.T, ns netns.NsHandle, to []netip.AddrPort) {
	t.Helper()
	conn, err := inNS(t, ns, func() (*net.UDPConn, error) { return net.ListenUDP("udp4", nil) })
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	for _, addr := range to {
		if _, err := conn.WriteToUDPAddrPort([]byte("?"), addr); err != nil {
			t.Fatal(err)
		}
	}
}

func TestBlockedAttemptsAreCounted(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	web, db, other := m.pod("10.64.0.1"), m.pod("10.64.0.2"), m.pod("10.64.0.3")
	serve(t, db, ":80", "db")
	ln, err := inNS(t, web, func() (net.Listener, error) { return net.Listen("tcp4", ":80") })
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()

	own, unready := vip("10.96.0.2:80", TCP), vip("10.96.0.4:80", TCP)
	cfg := m.config(map[Frontend]Service{
		own: {Endpoints: ports("10.64.0.2:80")}, unready: {}, vip("10.96.0.3:25", TCP): {Endpoints: ports("10.64.0.3:2525")},
	})
	table := m.table()
	m.set(table, cfg)
	wantBlocked(t, table, false)
	visitor, err := inNS(t, other, func() (net.Conn, error) { return net.Dial("tcp", "10.64.0.1:80") })
	if err != nil {
		t.Fatal(err)
	}
	defer visitor.Close()
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}

	project := []netip.Addr{netip.MustParseAddr("10.64.0.1"), netip.MustParseAddr("10.64.0.2")}
	cfg.Closures.Closed = map[netip.Addr][]netip.Addr{project[0]: project, project[1]: project}
	cfg.Closures.Paused = map[Frontend][]netip.Addr{own: project, unready: project}
	m.set(table, cfg)

	accepted.Close() // sends a reply
	sendDatagrams(t, web, ports("224.0.0.251:5353", "255.255.255.255:9"))
	wantReply(t, web, "tcp", "10.96.0.2:80", "10.64.0.1 to db")
	wantRejected(t, web, "tcp", "10.96.0.4:80")
	wantRejected(t, web, "tcp", "10.64.0.2:81")
	wantBlocked(t, table, true)

	wantRejected(t, web, "tcp", "10.96.0.3:25")
	wantRejected(t, web, "tcp", "10.96.0.3:25")
	wantRejected(t, db, "udp", "10.64.0.3:123")
	m.set(table, cfg)
	wantBlocked(t, table, true, "10.64.0.1 tcp 10.96.0.3:25 2", "10.64.0.2 udp 10.64.0.3:123 1")
	wantRejected(t, web, "tcp", "10.96.0.3:25")
	wantBlocked(t, table, true, "10.64.0.1 tcp 10.96.0.3:25 1")

	wantRejected(t, web, "tcp", "10.96.0.3:25")
	run(t, m.ns, "nft flush chain ip skein block")
	if _, err := table.Repair(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantBlocked(t, table, false)
}

func TestFullCountersStillBlock(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	web := m.pod("10.64.0.1")
	serve(t, m.pod("10.64.0.3"), ":80", "other")
	open := m.config(nil)
	closed := open
	closed.Closures.Closed = map[netip.Addr][]netip.Addr{netip.MustParseAddr("10.64.0.1"): nil}
	table := m.table()
	m.set(table, closed)
	wantBlocked(t, table, false)

	// With TCP, because ICMP errors would use up a rate limit that older kernels share among namespaces.
	must(t, web, func() error {
		for port := range 3 * maxBlocked {
			if _, err := net.Dial("tcp", fmt.Sprint("10.64.0.3:", 1000+port)); !errors.Is(err, syscall.ECONNREFUSED) {
				return fmt.Errorf("got %w, want a refusal", err)
			}
		}
		return nil
	})
	wantRejected(t, web, "tcp", "10.64.0.3:80")

	m.set(table, open)
	attempts, complete, err := table.TakeBlocked()
	if err != nil || complete || len(attempts) > 2*maxBlocked {
		t.Errorf("TakeBlocked() = %d attempts, %t, %v; want a bounded, incomplete list", len(attempts), complete, err)
	}
	table.TakeBlocked() // a dump may skip counters while the kernel resizes the set

	m.set(table, closed)
	wantRejected(t, web, "tcp", "10.64.0.3:1000")
	wantBlocked(t, table, true, "10.64.0.1 tcp 10.64.0.3:1000 1")
}

func TestFlows(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	web, other := m.pod("10.64.0.1"), m.pod("10.64.0.3")
	serve(t, m.pod("10.64.0.2"), ":8080", "db")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.2:80", TCP): {Endpoints: ports("10.64.0.2:8080")}}))

	wantReply(t, web, "tcp", "10.96.0.2:80", "10.64.0.1 to db")
	wantReply(t, other, "tcp", "10.96.0.2:80", "10.64.0.3 to db")
	wantRejected(t, other, "tcp", "10.64.0.1:81")

	flows, err := table.Flows([]netip.Addr{netip.MustParseAddr("10.64.0.1")})
	if err != nil || len(flows) != 1 {
		t.Fatalf("Flows() = %v, %v; want the closed connection of web", flows, err)
	}
	const want = "10.64.0.1 10.96.0.2:80 10.64.0.2:8080"
	if got := fmt.Sprint(flows[0].Client.Addr(), flows[0].Dialed, flows[0].Server); got != want {
		t.Errorf("got the flow %s, want %s", got, want)
	}
}
