//go:build kernel

package loadbalancer

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

func TestServiceBalancesEndpoints(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	for i := 2; i < 5; i++ {
		addr := fmt.Sprint("10.64.0.", i)
		serve(t, m.pod(addr), ":8080", addr)
	}
	table := m.table()
	all := Service{Endpoints: ports("10.64.0.2:8080", "10.64.0.3:8080", "10.64.0.4:8080")}
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): all, vip("10.96.0.7:80", UDP): all, {Protocol: TCP, Port: 30080}: all}))

	for name, from := range map[string]netns.NsHandle{"same node": m.ns, "Pod": client} {
		for _, network := range []string{"tcp", "udp"} {
			seen := map[string]int{}
			for range 90 {
				got, err := request(t, from, network, "10.96.0.7:80")
				if err != nil {
					t.Fatalf("%s from %s: %v", network, name, err)
				}
				src, to, _ := strings.Cut(got, " to ")
				if name == "Pod" && src != "10.64.0.1" {
					t.Fatalf("the endpoint saw client %s, want 10.64.0.1", src)
				}
				seen[to]++
			}
			for _, n := range seen {
				if len(seen) != 3 || n < 10 {
					t.Errorf("%s from %s: uneven distribution %v", network, name, seen)
				}
			}
		}
	}
	// An endpoint can reach itself through its Service.
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080")}}))
	if got, err := request(t, m.pods["10.64.0.2"], "tcp", "10.96.0.7:80"); err != nil || !strings.HasSuffix(got, "to 10.64.0.2") {
		t.Errorf("hairpin request = %q, %v, want a reply from the client's own Pod", got, err)
	}
}

func TestServiceWithoutEndpointsRejects(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): {}, vip("10.96.0.7:53", UDP): {}}))
	for name, from := range map[string]netns.NsHandle{"same node": m.ns, "Pod": client} {
		for _, to := range []string{"10.96.0.7:80", "10.96.0.7:81", "10.96.9.9:80"} {
			if _, err := request(t, from, "tcp", to); !errors.Is(err, unix.ECONNREFUSED) {
				t.Errorf("tcp %s from %s: %v, want refused", to, name, err)
			}
		}
		if _, err := request(t, from, "udp", "10.96.0.7:53"); !errors.Is(err, unix.ECONNREFUSED) && !errors.Is(err, unix.EPERM) { // local sockets get EPERM
			t.Errorf("udp from %s: %v, want refused", name, err)
		}
	}
}

// outside returns the namespace of an external host on the node's link.
func (m *testNode) outside() netns.NsHandle {
	m.t.Helper()
	ns := newNS(m.t)
	must(m.t, m.ns, func() error {
		veth := netlink.NewVeth(netlink.LinkAttrs{Name: "eth0"})
		veth.PeerName = "eth0"
		veth.PeerNamespace = netlink.NsFd(ns)
		return netlink.LinkAdd(veth)
	})
	run(m.t, m.ns, "ip addr add 192.0.2.1/24 dev eth0; ip link set eth0 up")
	run(m.t, ns, "ip link set lo up; ip addr add 192.0.2.9/24 dev eth0; ip link set eth0 up")
	return ns
}

func TestNodePort(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	external := m.outside()
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table := m.table()
	fronts := map[Frontend]Service{
		{Protocol: TCP, Port: 30080}: {Endpoints: ports("10.64.0.2:8080")},
		{Protocol: TCP, Port: 30081}: {Endpoints: ports("10.64.0.2:8080"), PreserveSource: true},
		{Protocol: TCP, Port: 30082}: {PreserveSource: true, Silent: true},
		{Protocol: UDP, Port: 30080}: {Endpoints: ports("10.64.0.2:8080")},
	}
	m.set(table, m.config(fronts))
	wantReply(t, external, "tcp", "192.0.2.1:30081", "192.0.2.9 to web")
	if got, err := request(t, external, "tcp", "192.0.2.1:30080"); err != nil || got == "192.0.2.9 to web" {
		t.Errorf("got %q, %v; want a masqueraded source", got, err)
	}
	for _, from := range []netns.NsHandle{external, client, m.ns} {
		for _, network := range []string{"tcp", "udp"} {
			if got, err := request(t, from, network, "192.0.2.1:30080"); err != nil || !strings.HasSuffix(got, " to web") {
				t.Errorf("%s request to the node port = %q, %v, want a reply from web", network, got, err)
			}
		}
	}
	wantReply(t, client, "tcp", "192.0.2.1:30080", "10.64.0.1 to web") // preserved for the policies on the endpoint's node
	if _, err := requestDropped(t, external, "tcp", "192.0.2.1:30082"); err == nil || errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("silent port: got %v, want a timeout", err)
	}
}

func TestEgressIsMasqueraded(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	external := m.outside()
	serve(t, external, ":80", "far")
	table := m.table()
	cfg := m.config(nil)
	m.set(table, cfg)
	wantReply(t, client, "tcp", "192.0.2.9:80", "192.0.2.1 to far")
	cfg.Nodes = []netip.Addr{netip.MustParseAddr("192.0.2.9")}
	m.set(table, cfg)
	run(t, external, "ip route add 10.64.0.0/24 via 192.0.2.1")
	wantReply(t, client, "tcp", "192.0.2.9:80", "10.64.0.1 to far")
}

func TestSessionAffinity(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	var all []netip.AddrPort
	for i := 2; i < 7; i++ {
		addr := fmt.Sprint("10.64.0.", i)
		serve(t, m.pod(addr), ":8080", addr)
		all = append(all, netip.MustParseAddrPort(addr+":8080"))
	}
	table := m.table()
	f := vip("10.96.0.7:80", TCP)
	m.set(table, m.config(map[Frontend]Service{f: {Endpoints: all, Affinity: true}}))
	first, err := request(t, client, "tcp", "10.96.0.7:80")
	if err != nil {
		t.Fatal(err)
	}
	for range 20 {
		wantReply(t, client, "tcp", "10.96.0.7:80", first)
	}
	for i, e := range all { // remove each of the other endpoints in turn
		if strings.HasSuffix(first, e.Addr().String()) {
			continue
		}
		rest := append(append([]netip.AddrPort{}, all[:i]...), all[i+1:]...)
		if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{f: {Endpoints: rest, Affinity: true}}}); err != nil {
			t.Fatal(err)
		}
		wantReply(t, client, "tcp", "10.96.0.7:80", first)
	}
}

func TestWatchAndRepair(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table := m.table()
	m.set(table, m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): {Endpoints: ports("10.64.0.2:8080")}}))
	conn, err := inNS(t, client, func() (net.Conn, error) { return net.Dial("tcp", "10.96.0.7:80") })
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	changed := make(chan struct{}, 16)
	go func() { _ = table.Watch(t.Context(), func() { changed <- struct{}{} }) }()
	// Wait until Watch has subscribed. This check needs the table, so it must run before the table
	// is deleted.
	for subscribed, deadline := false, time.After(replyTimeout); !subscribed; {
		run(t, m.ns, "nft add counter ip skein x; nft delete counter ip skein x")
		select {
		case <-changed:
			subscribed = true
		case <-time.After(2 * debounceDelay):
		case <-deadline:
			t.Fatal("Watch reports no change")
		}
	}
	for name, line := range map[string]string{
		"table deleted": "nft delete table ip skein", "table flushed": "nft flush table ip skein",
		"ruleset flushed": "nft flush ruleset", "map flushed": "nft flush map ip skein svc",
	} {
		t.Run(name, func(t *testing.T) {
			for drained := false; !drained; { // discard the reports of earlier changes
				select {
				case <-changed:
				case <-time.After(2 * debounceDelay):
					drained = true
				}
			}
			run(t, m.ns, line)
			select {
			case <-changed:
			case <-time.After(replyTimeout):
				t.Fatal("Watch did not report the change")
			}
			if repaired, err := table.Repair(t.Context()); err != nil || !repaired {
				t.Fatalf("Repair() = %v, %v, want true", repaired, err)
			}
			wantReply(t, client, "tcp", "10.96.0.7:80", "10.64.0.1 to web")
			if problems, err := table.Check(t.Context()); err != nil || len(problems) > 0 {
				t.Errorf("Check() after Repair = %v, %v, want no problems", problems, err)
			}
		})
	}
	if _, err := conn.Write([]byte("still here")); err != nil {
		t.Error(err)
	}
	_ = conn.SetReadDeadline(time.Now().Add(replyTimeout))
	all := ""
	buf := make([]byte, 64)
	for !strings.Contains(all, "still here") {
		n, err := conn.Read(buf)
		all += string(buf[:n])
		if err != nil {
			t.Fatalf("the established connection broke after reading %q: %v", all, err)
		}
	}
}

func TestSpoofedSourceIsDropped(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	spoofer := m.pod("10.64.0.1")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table := m.table()
	m.set(table, m.config(nil))
	wantReply(t, spoofer, "udp", "10.64.0.2:8080", "10.64.0.1 to web")
	run(t, spoofer, "ip addr add 10.64.0.9/32 dev eth0; ip route replace default via 169.254.1.1 src 10.64.0.9")
	run(t, m.ns, "ip route add 10.64.0.9 dev "+linkName("10.64.0.1")) // so that a reply would be routable
	if got, err := requestDropped(t, spoofer, "udp", "10.64.0.2:8080"); err == nil {
		t.Errorf("the spoofed packet got a reply: %q", got)
	}
}

var update = os.Getenv("SKEIN_UPDATE") != ""

func TestGoldenTables(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	m.pod("10.64.0.1")
	m.pod("10.64.0.2")
	table := m.table()
	web := vip("10.96.0.7:80", TCP)
	check := func(name string) {
		t.Helper()
		got := run(t, m.ns, "nft list table ip skein")
		path := filepath.Join("testdata", name+".nft")
		if update {
			if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if got != string(want) {
			t.Errorf("%s differs from the golden file (set SKEIN_UPDATE=1 to update it):\n%s", name, got)
		}
	}
	apply := func(c Change) {
		t.Helper()
		if err := table.Apply(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	cfg := m.config(nil)
	cfg.Nodes = []netip.Addr{netip.MustParseAddr("192.0.2.1")}
	m.set(table, cfg)
	check("empty")
	apply(Change{Put: map[Frontend]Service{web: {Endpoints: ports("10.64.0.1:8080", "10.64.0.2:8080")}, {Protocol: TCP, Port: 30080}: {Endpoints: ports("10.64.0.1:8080")}}})
	check("service")
	apply(Change{Put: map[Frontend]Service{web: {Endpoints: ports("10.64.0.2:8080")}}})
	check("endpoint-gone")
	apply(Change{Put: map[Frontend]Service{web: {}}, Delete: []Frontend{{Protocol: TCP, Port: 30080}}})
	check("no-endpoints")
	cfg.Policy.Ingress = map[netip.Addr]Class{netip.MustParseAddr("10.64.0.1"): {Name: "a", Rules: []Rule{
		{Peers: []netip.Addr{netip.MustParseAddr("10.64.0.2")}, Ports: []PortRange{{TCP, 80, 80}}},
		{Nets: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, Ports: []PortRange{{UDP, 53, 60}}},
		{Nets: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}},
	}}}
	cfg.Frontends = map[Frontend]Service{web: {}}
	m.set(table, cfg)
	check("policy")
}

func TestResolverLeavesPort53ToTheHost(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	pod := m.pod("10.64.0.1")
	external := m.outside()
	run(t, m.ns, "ip addr add 169.254.53.53/32 dev lo scope host")
	serve(t, m.ns, "169.254.53.53:7353", "resolver")
	serve(t, m.ns, "0.0.0.0:53", "ad blocker")
	m.set(m.table(), m.config(nil))

	// The rule that skein has always printed for a firewall allows only port 53.
	run(t, m.ns, "nft add table ip firewall")
	run(t, m.ns, "nft add chain ip firewall input '{ type filter hook input priority 10; }'")
	run(t, m.ns, "nft add rule ip firewall input th dport != 53 drop")

	for _, network := range []string{"udp", "tcp"} {
		wantReply(t, pod, network, "169.254.53.53:53", "10.64.0.1 to resolver")
		wantReply(t, external, network, "192.0.2.1:53", "192.0.2.9 to ad blocker")
	}
}

func TestResolverIsLocalOnly(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	external := m.outside()
	run(t, m.ns, "ip addr add 169.254.53.53/32 dev lo scope host")
	run(t, external, "ip route add 169.254.53.53 via 192.0.2.1")
	serve(t, m.ns, "169.254.53.53:7353", "resolver")
	serve(t, m.ns, "169.254.53.53:22", "something else")
	table := m.table()
	cfg := m.config(nil)
	m.set(table, cfg)
	isolated := netip.MustParseAddr("10.64.0.1")
	for desc, policy := range map[string]Policy{"unrestricted": {}, "denied all egress": {Egress: map[netip.Addr]Class{isolated: {Name: "x"}}}} {
		cfg.Policy = policy
		m.set(table, cfg)
		for _, network := range []string{"udp", "tcp"} {
			wantReply(t, client, network, "169.254.53.53:53", "10.64.0.1 to resolver")
			if got, err := request(t, m.ns, network, "169.254.53.53:53"); err != nil || !strings.HasSuffix(got, "to resolver") {
				t.Errorf("%s query from the node while the Pod is %s: got %q, %v, want a reply from the resolver", network, desc, got, err)
			}
		}
	}
	if got, err := requestDropped(t, client, "tcp", "169.254.53.53:22"); err == nil {
		t.Errorf("a Pod reaches %q at the resolver's address", got)
	}
	if got, err := requestDropped(t, external, "udp", "169.254.53.53:53"); err == nil {
		t.Errorf("an external host got a reply: %q", got)
	}
	serve(t, m.ns, "192.0.2.1:80", "machine") // creates a tracked connection
	wantReply(t, external, "tcp", "192.0.2.1:80", "192.0.2.9 to machine")
	k, err := table.openConntrack()
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	flows, err := k.flows()
	if err != nil || len(flows) == 0 {
		t.Fatalf("flows() = %v, %v, want at least one flow", flows, err)
	}
	for _, a := range flows {
		if a.replySrc.Addr().String() == "169.254.53.53" {
			t.Errorf("a DNS query is tracked: %v", a)
		}
	}
}
