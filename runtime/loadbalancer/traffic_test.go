//go:build kernel

package loadbalancer

import (
	"maps"
	"net/netip"
	"testing"
)

// These tests are not parallel. A process that another test starts shares all sockets until it
// calls exec, which would delay the resets that Close is expected to send at once.

func TestTrafficCounters(t *testing.T) {
	m := newTestNode(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	web, idle, empty := vip("10.96.0.7:80", TCP), vip("10.96.0.8:80", TCP), vip("10.96.0.9:80", TCP)
	m.set(table, m.config(map[Frontend]Service{
		web: {Endpoints: ports("10.64.0.2:8080", "10.64.0.3:8080")}, idle: {Endpoints: ports("10.64.0.2:8080")}, empty: {},
	}))
	want := func(f Frontend, total, open uint64) {
		t.Helper()
		all, err := table.Traffic(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := all[f]; got != (Traffic{total, open}) {
			t.Errorf("traffic of %v = %+v, want %d total, %d open", f, got, total, open)
		}
	}
	want(web, 0, 0)
	first, second := m.fromPort(4000, "10.96.0.7:80"), m.fromPort(4001, "10.96.0.7:80")
	readString(t, first)
	readString(t, second)
	want(web, 2, 2)
	want(idle, 0, 0)
	_ = first.SetLinger(0) // send a reset, so that conntrack sees it at once
	_ = first.Close()
	want(web, 2, 1)
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{web: {Endpoints: []netip.AddrPort{netip.MustParseAddrPort("10.64.0.3:8080")}}}}); err != nil {
		t.Fatal(err)
	}
	want(web, 2, 1) // the counter survives endpoint changes
	if problems, err := table.Check(t.Context()); err != nil || len(problems) > 0 {
		t.Errorf("Check() reports counters as changes: %q, %v", problems, err)
	}
}

// Traffic skips listing connections while all frontends are idle. It must still notice the next
// connection, even if the counter was reset and has returned to its old value.
func TestTrafficAfterIdle(t *testing.T) {
	m := newTestNode(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	table := m.table()
	web := vip("10.96.0.7:80", TCP)
	served := map[Frontend]Service{web: {Endpoints: ports("10.64.0.2:8080")}}
	m.set(table, m.config(served))
	wantStable := func(want Traffic, idle bool) {
		t.Helper()
		for range 3 {
			if all, err := table.Traffic(t.Context()); err != nil || all[web] != want {
				t.Fatalf("got %+v, %v; want %+v", all[web], err, want)
			}
		}
		if got := table.idleTally == table.lastTally; got != idle {
			t.Fatalf("considered idle = %t, want the opposite", got)
		}
	}
	wantStable(Traffic{}, true)
	readString(t, m.fromPort(4000, "10.96.0.7:80"))
	wantStable(Traffic{1, 1}, false)
	if _, err := table.Forget(Stale{Deleted: []netip.Addr{netip.MustParseAddr("10.64.0.2")}}); err != nil {
		t.Fatal(err)
	}
	wantStable(Traffic{1, 0}, true)
	m.set(table, m.config(nil))
	m.set(table, m.config(served))
	readString(t, m.fromPort(4001, "10.96.0.7:80"))
	wantStable(Traffic{1, 1}, false)
}

// A restarted agent may number the frontends differently.
func TestTrafficSurvivesTableReplacement(t *testing.T) {
	m := newTestNode(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	m.outside()
	web := vip("10.96.0.7:80", TCP)
	other := vip("10.96.0.6:80", TCP)
	port := Frontend{Protocol: TCP, Port: 30080}
	svc := Service{Endpoints: ports("10.64.0.2:8080")}
	first := m.table()
	m.set(first, m.config(map[Frontend]Service{web: svc}))
	m.set(first, m.config(map[Frontend]Service{web: svc, other: svc, port: svc}))
	readString(t, m.fromPort(4000, "10.96.0.7:80"))
	readString(t, m.fromPort(4001, "10.96.0.7:80"))
	readString(t, m.fromPort(4002, "192.0.2.1:30080"))
	next := m.table()
	m.set(next, m.config(map[Frontend]Service{other: svc}))
	m.set(next, m.config(map[Frontend]Service{web: svc, other: svc, port: svc}))
	want := map[Frontend]Traffic{web: {Open: 2}, other: {}, port: {Open: 1}}
	if got, err := next.Traffic(t.Context()); err != nil || !maps.Equal(got, want) {
		t.Errorf("connection counts = %v, %v; want %v", got, err, want)
	}
}

func TestOpenByEndpoint(t *testing.T) {
	m := newTestNode(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{
		vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080")},
		vip("10.96.0.8:80", TCP): {Endpoints: ports("10.64.0.2:8080")},
		vip("10.96.0.9:80", TCP): {Endpoints: ports("10.64.0.3:8080")},
	}))
	ep1, ep2 := netip.MustParseAddr("10.64.0.2"), netip.MustParseAddr("10.64.0.3")
	check := func(want map[netip.Addr]uint64) {
		t.Helper()
		if got, err := table.OpenByEndpoint(t.Context()); err != nil || !maps.Equal(got, want) {
			t.Errorf("connection counts = %v, %v; want %v", got, err, want)
		}
	}
	check(nil)
	readString(t, m.fromPort(4000, "10.96.0.7:80"))
	readString(t, m.fromPort(4001, "10.96.0.8:80"))
	last := m.fromPort(4002, "10.96.0.9:80")
	readString(t, last)
	check(map[netip.Addr]uint64{ep1: 2, ep2: 1})
	_ = last.SetLinger(0) // send a reset, so that conntrack sees it at once
	_ = last.Close()
	check(map[netip.Addr]uint64{ep1: 2})
}
