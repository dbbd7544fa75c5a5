//go:build kernel

package loadbalancer

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// All connections share one conntrack table, including those to the host itself.
func TestConntrackLimitPerPod(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	pod := m.pod("10.64.0.1")
	m.set(m.table(), m.config(nil))
	run(t, m.ns, "echo 600 > /proc/sys/net/netfilter/nf_conntrack_udp_timeout") // a busy host may need more than the default 30s
	pc, err := inNS(t, m.ns, func() (net.PacketConn, error) { return net.ListenPacket("udp4", "169.254.1.1:99") })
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

			// Wait for each packet below the limit. On a slow host, a burst overflows the kernel's backlog.
			if port >= maxTracked {
				continue
			}
			_ = pc.SetReadDeadline(time.Now().Add(time.Minute))
			if _, _, err := pc.ReadFrom(make([]byte, 1)); err != nil {
				return fmt.Errorf("connection %d: %w", port+1, err)
			}
		}
		return nil
	})
	var tracked int
	if _, err := fmt.Sscan(run(t, m.ns, "cat /proc/sys/net/netfilter/nf_conntrack_count"), &tracked); err != nil {
		t.Fatal(err)
	}
	if tracked < maxTracked || tracked > maxTracked+100 { // allow for the host's own connections
		t.Errorf("%d connections are tracked, want about %d", tracked, maxTracked)
	}
}

func TestSetRejectsIPv6(t *testing.T) {
	t.Parallel()
	ipv6 := netip.MustParseAddr("fd00::1")
	web := vip("10.96.0.7:80", TCP)
	tests := map[string]func(*Config){
		"missing Pod range": func(c *Config) { c.Pods = netip.Prefix{} },
		"node":              func(c *Config) { c.Nodes = []netip.Addr{ipv6} },
		"Pod":               func(c *Config) { c.LocalPods = []Pod{{Addr: ipv6, Link: "sk-p1"}} },
		"frontend":          func(c *Config) { c.Frontends = map[Frontend]Service{{Addr: ipv6, Protocol: TCP, Port: 80}: {}} },
		"endpoint":          func(c *Config) { c.Frontends = map[Frontend]Service{web: {Endpoints: ports("[fd00::1]:80")}} },
		"policy peer":       func(c *Config) { c.Policy = egressPolicy(Rule{Peers: []netip.Addr{ipv6}}) },
		"policy range":      func(c *Config) { c.Policy = egressPolicy(Rule{Nets: []netip.Prefix{netip.MustParsePrefix("::/0")}}) },
	}
	m := newTestNode(t)
	table := m.table()
	m.set(table, m.config(nil))
	for name, modify := range tests {
		t.Run(name, func(t *testing.T) {
			cfg := m.config(nil)
			modify(&cfg)
			if err := table.Set(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "IPv4") {
				t.Errorf("got %v, want an error about IPv4", err)
			}
			if problems, err := table.Check(t.Context()); err != nil || len(problems) > 0 {
				t.Errorf("Check() after the rejected Set = %v, %v, want no problems", problems, err)
			}
		})
	}
}

func egressPolicy(r Rule) Policy {
	return Policy{Egress: map[netip.Addr]Class{netip.MustParseAddr("10.64.0.1"): {Name: "a", Rules: []Rule{r}}}}
}

// The table must notice when the caller modifies a slice in place and passes it again.
func TestApplyCopiesEndpoints(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	table := m.table()
	list := ports("10.64.0.2:8080")
	web := vip("10.96.0.7:80", TCP)
	m.set(table, m.config(map[Frontend]Service{web: {Endpoints: list}}))
	list[0] = netip.MustParseAddrPort("10.64.0.3:8080")
	if err := table.Apply(t.Context(), Change{Put: map[Frontend]Service{web: {Endpoints: list}}}); err != nil {
		t.Fatal(err)
	}
	if got := run(t, m.ns, "nft list map ip skein eps"); !strings.Contains(got, "10.64.0.3") {
		t.Errorf("the endpoint was not updated:\n%s", got)
	}
}
