//go:build kernel

package loadbalancer

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
)

// The kernel tracks connections of all in one table, also those that end here.
func TestOnePodCannotFillTheKernelsTableOfConnections(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	pod := m.pod("10.64.0.1")
	m.set(m.table(), m.config(nil))
	run(t, m.ns, "echo 600 > /proc/sys/net/netfilter/nf_conntrack_udp_timeout") // a busy machine takes longer than the usual 30 s
	pc, err := in(t, m.ns, func() (net.PacketConn, error) { return net.ListenPacket("udp4", "169.254.1.1:99") })
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = pc.Close() }()
	must(t, pod, func() error {
		for port := range maxTracked + 2000 {
			c, err := net.DialUDP("udp4", &net.UDPAddr{Port: 10000 + port}, &net.UDPAddr{IP: net.IPv4(169, 254, 1, 1), Port: 99})
			if err != nil {
				return err
			}
			_, err = c.Write([]byte("x"))
			_ = c.Close()
			if err != nil {
				return err
			}
		}
		return nil
	})
	var tracked int
	if _, err := fmt.Sscan(run(t, m.ns, "cat /proc/sys/net/netfilter/nf_conntrack_count"), &tracked); err != nil {
		t.Fatal(err)
	}
	if tracked < maxTracked || tracked > maxTracked+100 { // some of this machine's own
		t.Errorf("%d connections are tracked, want %d of the Pod", tracked, maxTracked)
	}
}

func TestWhatIsNotIPv4IsRefusedAndNotWritten(t *testing.T) {
	t.Parallel()
	six := netip.MustParseAddr("fd00::1")
	web := vip("10.96.0.7:80", TCP)
	tests := map[string]func(*Config){
		"no range of Pods": func(c *Config) { c.Pods = netip.Prefix{} },
		"a node":           func(c *Config) { c.Nodes = []netip.Addr{six} },
		"a Pod":            func(c *Config) { c.Here = []Pod{{Addr: six, Link: "sk-p1"}} },
		"a frontend":       func(c *Config) { c.Frontends = map[Frontend]Service{{Addr: six, Protocol: TCP, Port: 80}: {}} },
		"an endpoint":      func(c *Config) { c.Frontends = map[Frontend]Service{web: {Endpoints: ports("[fd00::1]:80")}} },
		"a peer":           func(c *Config) { c.Policy = lets(Rule{Peers: []netip.Addr{six}}) },
		"a block":          func(c *Config) { c.Policy = lets(Rule{Nets: []netip.Prefix{netip.MustParsePrefix("::/0")}}) },
	}
	m := newMachine(t)
	table := m.table()
	m.set(table, m.config(nil))
	for name, spoil := range tests {
		t.Run(name, func(t *testing.T) {
			cfg := m.config(nil)
			spoil(&cfg)
			if err := table.Set(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "IPv4") {
				t.Errorf("got %v, want it refused", err)
			}
			if wrong, err := table.Check(t.Context()); err != nil || len(wrong) > 0 {
				t.Errorf("the table that was there: %v, %v", wrong, err)
			}
		})
	}
}

func lets(r Rule) Policy {
	return Policy{Egress: map[netip.Addr]Class{netip.MustParseAddr("10.64.0.1"): {Name: "a", Rules: []Rule{r}}}}
}

// Whoever puts a list and changes it later in place is taken at their word each time.
func TestAListThatItsOwnerChangesIsPutAnew(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	table := m.table()
	list := ports("10.64.0.2:8080")
	web := vip("10.96.0.7:80", TCP)
	m.set(table, m.config(map[Frontend]Service{web: {Endpoints: list}}))
	list[0] = netip.MustParseAddrPort("10.64.0.3:8080")
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{web: {Endpoints: list}}}); err != nil {
		t.Fatal(err)
	}
	if got := run(t, m.ns, "nft list map ip skein eps"); !strings.Contains(got, "10.64.0.3") {
		t.Errorf("the endpoint is another now, and the kernel has\n%s", got)
	}
}
