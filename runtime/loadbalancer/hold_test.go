//go:build kernel

package loadbalancer

import (
	"errors"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
)

func TestHold(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client, denied, outside := m.pod("10.64.0.1"), m.pod("10.64.0.2"), m.pod("10.64.0.3")
	serve(t, m.pod("10.64.0.9"), ":8080", "web")
	run(t, m.ns, "ip addr add 192.0.2.1/32 dev lo")
	service := vip("10.96.0.7:80", TCP)
	nodePort := Frontend{Protocol: TCP, Port: 30080}
	deleted := vip("10.96.0.8:80", TCP)
	allPorts := Frontend{Addr: netip.MustParseAddr("10.96.0.9")}
	sources := []netip.Prefix{netip.MustParsePrefix("10.64.0.1/32")}
	cfg := m.config(map[Frontend]Service{
		service: {Hold: true}, nodePort: {Hold: true, Sources: sources}, deleted: {Hold: true}, allPorts: {Hold: true},
	})
	cfg.Policy.Egress = map[netip.Addr]Class{netip.MustParseAddr("10.64.0.2"): {Name: "none"}}
	table := m.table()
	m.set(table, cfg)
	held := make(chan Frontend, 100)
	done := make(chan error)
	go func() { done <- table.Hold(t.Context(), func(f Frontend, _ uint16) { held <- f }) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})

	if _, err := request(t, client, "udp", "10.96.0.9:8080"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("UDP: got %v, want it refused", err)
	}
	if _, err := requestDropped(t, outside, "tcp", "192.0.2.1:30080"); err == nil || len(held) > 0 {
		t.Errorf("client outside the source ranges: got error %v and %d held connections", err, len(held))
	}

	// connect returns once the connection is held.
	connect := func(ns netns.NsHandle, addr string, f Frontend, timeout time.Duration) <-chan string {
		result := make(chan string, 1)
		go func() {
			reply, err := requestWithin(t, ns, "tcp", addr, timeout)
			if err != nil {
				reply = err.Error()
			}
			result <- reply
		}()
		for {
			select {
			case got := <-held:
				if got == f {
					return result
				}
			case reply := <-result:
				t.Fatalf("%s was not held: %s", addr, reply)
			}
		}
	}
	results := map[<-chan string]string{}
	results[connect(client, "10.96.0.7:80", service, replyTimeout)] = "10.64.0.1 to web"
	results[connect(client, "192.0.2.1:30080", nodePort, replyTimeout)] = "10.64.0.1 to web"
	results[connect(m.ns, "10.96.0.9:8080", allPorts, replyTimeout)] = " to web"
	results[connect(client, "10.96.0.8:80", deleted, replyTimeout)] = "refused"
	results[connect(denied, "10.96.0.7:80", service, 3*dropTimeout)] = "timeout"

	// From now on only the held packets can open a connection.
	run(t, client, `nft 'add table ip test; add chain ip test out { type filter hook output priority 0; }; add rule ip test out tcp flags syn drop'`)
	web := ports("10.64.0.9:8080")
	if err := table.Apply(t.Context(), Change{Delete: []Frontend{deleted}, Put: map[Frontend]Service{
		service: {Endpoints: web}, nodePort: {Endpoints: web, Sources: sources}, allPorts: {Endpoints: ports("10.64.0.9:0")},
	}}); err != nil {
		t.Fatal(err)
	}
	for result, want := range results {
		if got := <-result; !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
