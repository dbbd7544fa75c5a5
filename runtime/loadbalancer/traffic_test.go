//go:build kernel

package loadbalancer

import (
	"maps"
	"net/netip"
	"testing"
)

// These tests are not parallel. A process that another test starts shares all sockets until it
// calls exec, which would delay the resets that Close is expected to send at once.

func TestEachFrontendCountsItsConnections(t *testing.T) {
	m := newMachine(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	web, idle, nobody := vip("10.96.0.7:80", TCP), vip("10.96.0.8:80", TCP), vip("10.96.0.9:80", TCP)
	m.set(table, m.config(map[Frontend]Service{
		web: {Endpoints: ports("10.64.0.2:8080", "10.64.0.3:8080")}, idle: {Endpoints: ports("10.64.0.2:8080")}, nobody: {},
	}))
	want := func(f Frontend, begun, open uint64) {
		t.Helper()
		all, err := table.Traffic(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := all[f]; got != (Traffic{begun, open}) {
			t.Errorf("%v has %+v, want %d begun, %d open", f, got, begun, open)
		}
	}
	want(web, 0, 0)
	first, second := m.fromPort(4000, "10.96.0.7:80"), m.fromPort(4001, "10.96.0.7:80")
	hear(t, first)
	hear(t, second)
	want(web, 2, 2)
	want(idle, 0, 0)
	_ = first.SetLinger(0) // so that the kernel knows at once
	_ = first.Close()
	want(web, 2, 1)
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{web: {Endpoints: []netip.AddrPort{netip.MustParseAddrPort("10.64.0.3:8080")}}}}); err != nil {
		t.Fatal(err)
	}
	want(web, 2, 1) // the count outlives its endpoints
	if wrong, err := table.Check(t.Context()); err != nil || len(wrong) > 0 {
		t.Errorf("counts are taken for changes: %q, %v", wrong, err)
	}
}

// Traffic does not list connections while no frontend is in use. It notices the next one, also
// where the counter has started anew and has its old value again.
func TestAConnectionAfterAQuietTimeIsCounted(t *testing.T) {
	m := newMachine(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	table, web := m.table(), vip("10.96.0.7:80", TCP)
	served := map[Frontend]Service{web: {Endpoints: ports("10.64.0.2:8080")}}
	m.set(table, m.config(served))
	stays := func(want Traffic, unused bool) {
		t.Helper()
		for range 3 {
			if all, err := table.Traffic(t.Context()); err != nil || all[web] != want {
				t.Fatalf("got %+v, %v; want %+v", all[web], err, want)
			}
		}
		if got := table.unused == table.looked; got != unused {
			t.Fatalf("taken for unused: %t", got)
		}
	}
	stays(Traffic{}, true)
	hear(t, m.fromPort(4000, "10.96.0.7:80"))
	stays(Traffic{1, 1}, false)
	if _, err := table.Forget(Stale{Gone: []netip.Addr{netip.MustParseAddr("10.64.0.2")}}); err != nil {
		t.Fatal(err)
	}
	stays(Traffic{1, 0}, true)
	m.set(table, m.config(nil))
	m.set(table, m.config(served))
	hear(t, m.fromPort(4001, "10.96.0.7:80"))
	stays(Traffic{1, 1}, false)
}

// The next agent numbers the frontends otherwise.
func TestOpenConnectionsStayWithTheirFrontendWhenTheTableIsReplaced(t *testing.T) {
	m := newMachine(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	m.outside()
	web, other, port := vip("10.96.0.7:80", TCP), vip("10.96.0.6:80", TCP), Frontend{Protocol: TCP, Port: 30080}
	to := Service{Endpoints: ports("10.64.0.2:8080")}
	first := m.table()
	m.set(first, m.config(map[Frontend]Service{web: to}))
	m.set(first, m.config(map[Frontend]Service{web: to, other: to, port: to}))
	hear(t, m.fromPort(4000, "10.96.0.7:80"))
	hear(t, m.fromPort(4001, "10.96.0.7:80"))
	hear(t, m.fromPort(4002, "192.0.2.1:30080"))
	next := m.table()
	m.set(next, m.config(map[Frontend]Service{other: to}))
	m.set(next, m.config(map[Frontend]Service{web: to, other: to, port: to}))
	want := map[Frontend]Traffic{web: {Open: 2}, other: {}, port: {Open: 1}}
	if got, err := next.Traffic(t.Context()); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestOpenConnectionsAreCountedByTheirEndpoint(t *testing.T) {
	m := newMachine(t)
	serve(t, m.pod("10.64.0.2"), ":8080", "one")
	serve(t, m.pod("10.64.0.3"), ":8080", "two")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{
		vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080")},
		vip("10.96.0.8:80", TCP): {Endpoints: ports("10.64.0.2:8080")},
		vip("10.96.0.9:80", TCP): {Endpoints: ports("10.64.0.3:8080")},
	}))
	one, two := netip.MustParseAddr("10.64.0.2"), netip.MustParseAddr("10.64.0.3")
	check := func(want map[netip.Addr]uint64) {
		t.Helper()
		if got, err := table.OpenByEndpoint(t.Context()); err != nil || !maps.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
	check(nil)
	hear(t, m.fromPort(4000, "10.96.0.7:80"))
	hear(t, m.fromPort(4001, "10.96.0.8:80"))
	last := m.fromPort(4002, "10.96.0.9:80")
	hear(t, last)
	check(map[netip.Addr]uint64{one: 2, two: 1})
	_ = last.SetLinger(0) // so that the kernel knows at once
	_ = last.Close()
	check(map[netip.Addr]uint64{one: 2})
}
