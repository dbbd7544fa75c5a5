//go:build kernel

package gossip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
)

// TestProbeOnKernel verifies what the in-memory network assumes: which sockets report a refusal,
// and when. It needs root to create a network namespace.
func TestProbeOnKernel(t *testing.T) {
	done := make(chan struct{})
	go func() { // the locked thread, and its namespace, exit with the goroutine
		defer close(done)
		runtime.LockOSThread()
		if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
			t.Errorf("new network namespace (needs root): %v", err)
			return
		}
		probeInNamespace(t)
	}()
	<-done
}

func probeInNamespace(t *testing.T) {
	p := &prober{
		sealer: mustSealer(t, "n1", testKey), known: allKnown,
		dial: func(_ context.Context, a netip.AddrPort) (net.Conn, error) {
			return net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(a))
		},
	}
	check := func(desc string, addr netip.AddrPort, want Outcome) {
		t.Helper()
		window := probeWindow
		if want == Alive {
			window = time.Minute // the probe ends with the reply, however late the responder is scheduled
		}
		if got := p.probe(t.Context(), "n2", addr, window).Outcome; got != want {
			t.Errorf("%s: got %v, want %v", desc, got, want)
		}
	}
	target := netip.MustParseAddrPort("127.0.0.1:7373")
	check("no network", target, Unknown)

	lo, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(lo)
	}
	if err != nil {
		t.Errorf("bring up loopback: %v", err)
		return
	}
	check("closed port", target, AgentGone)
	// Packets routed to loopback for an unassigned address are dropped.
	_, unassigned, _ := net.ParseCIDR("192.0.2.0/24")
	if err := netlink.RouteAdd(&netlink.Route{LinkIndex: lo.Attrs().Index, Dst: unassigned, Scope: netlink.SCOPE_LINK}); err != nil {
		t.Errorf("add route: %v", err)
		return
	}
	check("no host", netip.MustParseAddrPort("192.0.2.9:7373"), Silent)

	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(target))
	if err != nil {
		t.Errorf("listen: %v", err)
		return
	}
	defer func() { _ = socket.Close() }()
	check("stopped agent", target, AgentGone)

	checkTCPProbe(t, p.sealer, target)

	answered := make(chan struct{})
	go func() {
		defer close(answered)
		answerPings(socket, mustSealer(t, "n2", testKey))
	}()
	check("live agent", target, Alive)
	_ = socket.Close()
	<-answered
}

func answerPings(socket *net.UDPConn, s *sealer) {
	b := make([]byte, maxDatagram)
	for {
		n, from, err := socket.ReadFromUDPAddrPort(b)
		if err != nil {
			return
		}
		_, body, err := s.decrypt(b[:n], nil, allKnown)
		if err != nil || body[0] != kindPing {
			continue
		}
		if m, err := parsePing(body[1:]); err == nil {
			_, _ = socket.WriteToUDPAddrPort(s.encrypt(nil, appendPong(nil, pong{challenge: m.challenge})), from)
		}
	}
}

// checkTCPProbe probes a host whose ICMP errors never arrive, as happens once its kernel
// rate-limits them.
func checkTCPProbe(t *testing.T, s *sealer, target netip.AddrPort) {
	dialErrs := make(chan error, probePings)
	p := &prober{
		sealer: s, known: allKnown,
		dial: func(_ context.Context, a netip.AddrPort) (net.Conn, error) {
			if a != target {
				return nil, errors.New("closed ports do not answer")
			}
			return net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(a))
		},
		probeTCP: func(ctx context.Context, a netip.AddrPort) bool {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", a.String())
			if err == nil {
				_ = conn.Close()
			}
			dialErrs <- err
			return errors.Is(err, syscall.ECONNREFUSED)
		},
	}
	if got := p.probe(t.Context(), "n2", target, probeWindow).Outcome; got != AgentGone {
		t.Errorf("host that only refuses connections (%v): got %v, want %v", <-dialErrs, got, AgentGone)
	}
	p.probeTCP = func(ctx context.Context, _ netip.AddrPort) bool { <-ctx.Done(); return false }
	if got := p.probe(t.Context(), "n2", target, probeWindow).Outcome; got != Silent {
		t.Errorf("host that never responds: got %v, want %v", got, Silent)
	}
}
