//go:build kernel

package loadbalancer

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"
)

func TestAgentIsServedOnOneFloatingAddress(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	external := m.outside()
	run(t, m.ns, "ip addr add 192.0.2.50/32 dev eth0; ip addr add 192.0.2.51/32 dev eth0")
	serve(t, m.ns, ":22", "machine")
	serve(t, m.ns, ":7373", "agent")
	table := m.table()
	cfg := m.config(nil)
	cfg.Floating = []netip.Addr{netip.MustParseAddr("192.0.2.50"), netip.MustParseAddr("192.0.2.51")}
	cfg.AgentPort = 7373
	cfg.AgentFloating = cfg.Floating[0]
	m.set(table, cfg)
	wantReply(t, external, "tcp", "192.0.2.50:7373", "192.0.2.9 to agent")
	for _, addr := range []string{"192.0.2.50:22", "192.0.2.51:7373"} {
		if got, err := requestDropped(t, external, "tcp", addr); err == nil {
			t.Errorf("reached %q at %s", got, addr)
		}
	}
	if problems, err := table.Check(t.Context()); err != nil || len(problems) > 0 {
		t.Errorf("Check() = %v, %v; want no problems", problems, err)
	}

	// The host's firewall decides, even if it accepts all translated connections.
	run(t, m.ns, "nft add table ip host; nft add chain ip host in '{ type filter hook input priority 10; }'; "+
		"nft add rule ip host in ct status dnat accept; nft add rule ip host in tcp dport 7373 drop")
	if got, err := requestDropped(t, external, "tcp", "192.0.2.50:7373"); err == nil {
		t.Errorf("reached %q through the firewall", got)
	}
}

func TestConnectionWaitsForAgent(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	m.outside()
	pod := m.pod("10.64.0.2")
	cfg := m.config(map[Frontend]Service{vip("10.96.0.1:443", TCP): {Endpoints: ports("192.0.2.1:7373")}})
	cfg.AgentPort = 7373
	m.set(m.table(), cfg)
	dial := func(addr string, timeout time.Duration) error {
		conn, err := inNS(t, pod, func() (net.Conn, error) { return net.DialTimeout("tcp4", addr, timeout) })
		if err == nil {
			conn.Close()
		}
		return err
	}
	// Other nodes rely on the refusal to distinguish a stopped agent from a dead host.
	if err := dial("192.0.2.1:7373", time.Minute); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial the agent directly: %v, want a refusal", err)
	}
	if err, ok := errors.AsType[net.Error](dial("10.96.0.1:443", 300*time.Millisecond)); !ok || !err.Timeout() {
		t.Errorf("dial the Service: %v, want a timeout", err)
	}
	serve(t, m.ns, ":7373", "agent")
	if err := dial("10.96.0.1:443", time.Minute); err != nil {
		t.Errorf("dial the Service after the agent has started: %v", err)
	}
}

func TestQueryIsNotRefusedWithoutAgent(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	pod := m.pod("10.64.0.2")
	run(t, m.ns, "ip addr add 169.254.53.53/32 dev lo")
	m.set(m.table(), m.config(nil))
	_, err := requestDropped(t, pod, "udp", "169.254.53.53:53")
	if netErr, ok := errors.AsType[net.Error](err); !ok || !netErr.Timeout() {
		t.Errorf("query: %v, want a timeout", err)
	}
	serve(t, m.ns, "169.254.53.53:7353", "resolver")
	wantReply(t, pod, "udp", "169.254.53.53:53", "10.64.0.2 to resolver")
}
