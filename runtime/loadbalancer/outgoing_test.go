//go:build kernel

package loadbalancer

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"testing"

	"github.com/vishvananda/netns"
)

func TestOutgoingPod(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	web, otherTrial, other := m.pod("10.64.0.1"), m.pod("10.64.0.2"), m.pod("10.64.0.3")
	outside := m.pod("198.51.100.1") // not in the Pod range, so connections to it are masqueraded
	run(t, m.ns, "ip addr add 192.0.2.1/32 dev lo")
	serve(t, web, ":80", "web")
	serve(t, other, ":80", "other")
	serve(t, outside, ":80", "outside")
	serve(t, m.ns, "192.0.2.1:80", "host")

	toWeb := Service{Endpoints: ports("10.64.0.1:80")}
	toOther := Service{Endpoints: ports("10.64.0.3:80")}
	cfg := m.config(map[Frontend]Service{
		vip("10.96.0.1:80", TCP): toWeb, {Protocol: TCP, Port: 8080}: toWeb,
		vip("10.96.0.3:80", TCP): toOther, vip("10.96.0.3:80", UDP): toOther,
	})
	table := m.table()
	m.set(table, cfg)
	incoming := establish(t, other, "10.64.0.1:80")

	// No frontend is paused, as on a node that has not received the closure.
	pods := []netip.Addr{netip.MustParseAddr("10.64.0.1"), netip.MustParseAddr("10.64.0.2")}
	cfg.Closures = Closures{Closed: map[netip.Addr][]netip.Addr{pods[0]: pods[:1], pods[1]: pods[1:]}, Outgoing: pods}
	m.set(table, cfg)
	for _, network := range []string{"tcp", "udp"} {
		wantReply(t, web, network, "10.64.0.3:80", "10.64.0.1 to other")
		wantReply(t, web, network, "10.96.0.3:80", "10.64.0.1 to other")
		wantReply(t, web, network, "192.0.2.1:80", "10.64.0.1 to host")
		wantReply(t, web, network, "198.51.100.1:80", "169.254.1.1 to outside")
	}

	run(t, web, `nft 'add table ip test; add chain ip test in { type filter hook input priority 0; }; add rule ip test in th dport 80 counter'`)
	for _, client := range []netns.NsHandle{other, otherTrial, outside, m.ns} {
		if got, err := requestDropped(t, client, "udp", "10.64.0.1:80"); err == nil {
			t.Errorf("datagram into the project: got %q", got)
		}
		for _, addr := range []string{"10.64.0.1:80", "10.96.0.1:80", "192.0.2.1:8080"} {
			if got, err := requestDropped(t, client, "tcp", addr); err == nil {
				t.Errorf("connection to %s: got %q", addr, got)
			}
		}
	}
	if err := echoWithin(incoming, dropTimeout); !os.IsTimeout(err) {
		t.Errorf("established incoming connection: got %v, want a timeout", err)
	}
	run(t, web, "nft list table ip test | grep 'packets 0 '")
	wantBlocked(t, table, false)

	conn := establish(t, web, "10.96.0.3:80")
	restarted := m.table()
	if _, got, err := restarted.ClosedPods(); err != nil || !slices.Contains(got, pods[0]) {
		t.Errorf("outgoing Pods = %v, %v; want %v", got, err, pods)
	}
	m.set(restarted, cfg)
	if err := echoWithin(conn, replyTimeout); err != nil {
		t.Errorf("outgoing connection after a restart: %v", err)
	}

	cfg.Closures = Closures{}
	m.set(restarted, cfg)
	if err := echoWithin(conn, replyTimeout); err != nil {
		t.Errorf("outgoing connection after the opening: %v", err)
	}
}

func TestOutgoingPodWakesAService(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	web := m.pod("10.64.0.1")
	serve(t, m.pod("10.64.0.3"), ":80", "other")
	pod := netip.MustParseAddr("10.64.0.1")
	cfg := m.config(map[Frontend]Service{vip("10.96.0.3:80", TCP): {Hold: true}})
	cfg.Closures = Closures{Closed: map[netip.Addr][]netip.Addr{pod: nil}, Outgoing: []netip.Addr{pod}}
	table := m.table()
	m.set(table, cfg)

	wake := func(f Frontend, _ uint16) {
		if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{f: {Endpoints: ports("10.64.0.3:80")}}}); err != nil {
			t.Error(err)
		}
	}
	done := make(chan error)
	go func() { done <- table.Hold(t.Context(), wake) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})

	wantReply(t, web, "tcp", "10.96.0.3:80", "10.64.0.1 to other")
}

func TestTableWithoutOutgoingSetIsAdopted(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	run(t, m.ns, `nft 'add table ip skein; add set ip skein closed { type ipv4_addr; elements = { 10.64.0.1 }; }'`)

	table := m.table()
	if got := fmt.Sprint(table.ClosedPods()); got != "[10.64.0.1] [] <nil>" {
		t.Errorf("ClosedPods() = %s, want one fully closed Pod", got)
	}
	wantBlocked(t, table, false)
	m.set(table, m.config(nil))
}
