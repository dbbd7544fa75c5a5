//go:build kernel

package loadbalancer

import (
	"errors"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAllPortsFrontend(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	for _, addr := range []string{"10.64.0.2", "10.64.0.3"} {
		pod := m.pod(addr)
		serve(t, pod, ":80", addr)
		serve(t, pod, ":9000", addr+" high")
	}
	table := m.table()
	front := Frontend{Addr: netip.MustParseAddr("10.96.0.7")}
	for _, affinity := range []bool{false, true} {
		m.set(table, m.config(map[Frontend]Service{front: {Endpoints: ports("10.64.0.2:0"), Affinity: affinity}}))
		for _, network := range []string{"tcp", "udp"} {
			wantReply(t, client, network, "10.96.0.7:80", "10.64.0.1 to 10.64.0.2")
			wantReply(t, client, network, "10.96.0.7:9000", "10.64.0.1 to 10.64.0.2 high")
		}
	}

	m.set(table, m.config(map[Frontend]Service{front: {Endpoints: ports("10.64.0.2:0", "10.64.0.3:0")}}))
	seen := map[string]bool{}
	for range 40 {
		got, err := request(t, client, "tcp", "10.96.0.7:80")
		if err != nil {
			t.Fatal(err)
		}
		seen[got] = true
	}
	if len(seen) != 2 {
		t.Errorf("responses = %v, want both endpoints", seen)
	}
	if traffic, err := table.Traffic(t.Context()); err != nil || traffic[front].Total < 40 {
		t.Errorf("Traffic = %v, %v; want at least 40 connections", traffic, err)
	}

	// A replica's address uses its own endpoint if it has one, and otherwise the Service's
	// endpoint.
	first, second := ReplicaAddr(front.Addr, 1), ReplicaAddr(front.Addr, 2)
	m.set(table, m.config(map[Frontend]Service{front: {Endpoints: ports("10.64.0.2:0")}, {Addr: first}: {Endpoints: ports("10.64.0.3:0")}}))
	wantReply(t, client, "tcp", first.String()+":80", "10.64.0.1 to 10.64.0.3")
	wantReply(t, client, "udp", second.String()+":80", "10.64.0.1 to 10.64.0.2")

	m.set(table, m.config(map[Frontend]Service{front: {}}))
	if _, err := request(t, client, "tcp", "10.96.0.7:80"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("without endpoints: %v, want connection refused", err)
	}
}

func TestAliasTranslatesBothDirections(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	app, proxy, stranger := m.pod("10.64.0.1"), m.pod("10.64.0.2"), m.pod("10.64.0.3")
	serve(t, app, ":80", "app")
	serve(t, proxy, ":80", "proxy")
	addr := netip.MustParseAddr
	table := m.table()
	cfg := m.config(map[Frontend]Service{{Addr: addr("10.96.0.7")}: {Endpoints: ports("10.64.0.2:0")}})
	cfg.Aliases = []Alias{{Pod: addr("10.64.0.1"), Service: addr("10.96.0.7"), Addr: addr("172.20.0.5"), Sources: []netip.Addr{addr("10.64.0.2")}}}
	m.set(table, cfg)

	wantReply(t, app, "tcp", "172.20.0.5:80", "10.64.0.1 to proxy")
	wantReply(t, stranger, "tcp", "10.64.0.1:80", "10.64.0.3 to app")
	if got, err := requestDropped(t, stranger, "tcp", "172.20.0.5:80"); err == nil {
		t.Errorf("a Pod without the alias reached %q", got)
	}
	wantReply(t, proxy, "udp", "10.64.0.1:80", "172.20.0.5 to app")
	// One connection went to the proxy and one came from it.
	if n, err := table.Forget(Stale{Deleted: []netip.Addr{addr("10.64.0.2")}}); n != 2 || err != nil {
		t.Errorf("Forget = %d, %v; want 2", n, err)
	}
}
