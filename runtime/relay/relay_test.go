//go:build kernel

package relay

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

const self = "/proc/self/exe"

var localhost = netip.MustParseAddr("127.0.0.1")

func TestLoopbackPortServesOnlyTheHost(t *testing.T) {
	h := newHost(t)
	h.publish(localhost, 8080, true)
	h.start(self, configOf("127.0.0.1:8080", "127.0.0.1:8080"))

	h.expectSeenAs(h.self, "", "127.0.0.1:8080", hostAddr.String())
	h.expectClosed(h.outside, "192.0.2.1:8080")
	h.expectClosed(h.proxy, "192.0.2.1:8080")

	if owner, err := network.Listener(syscall.IPPROTO_TCP, netip.MustParseAddrPort("127.0.0.1:8080")); owner != "" || err != nil {
		t.Errorf("the relay counts as another program: %q, %v", owner, err)
	}
}

func TestIPv6VisitorGetsStandIn(t *testing.T) {
	h := newHost(t)
	h.publish(netip.Addr{}, 8080, false)
	s, _ := h.start(self, configOf("[::]:8080", "192.0.2.1:8080"))

	const visitor = "2001:db8:2::9"
	standIn := StandIn(netip.MustParseAddr(visitor))
	for _, addr := range []string{"[2001:db8:1::1]:8080", "[2001:db8:1::2]:8080"} {
		h.expectSeenAs(h.outside, visitor, addr, standIn.String())
		h.expectSeenAs(h.outside, "2001:db8:1::9", addr, blockAddr.String())
	}
	h.expectSeenAs(h.self, "", "[::1]:8080", blockAddr.String())

	want := []netip.Prefix{netip.MustParsePrefix("2001:db8:2::/64")}
	if got, err := s.LookUp(standIn); !slices.Equal(got, want) {
		t.Errorf("LookUp = %v, %v, want %v", got, err, want)
	}
}

func TestRelayedPortPassesFirewallAndPolicies(t *testing.T) {
	h := newHost(t)
	h.publish(netip.Addr{}, 8080, true)
	h.start(self, configOf("0.0.0.0:8080", "192.0.2.1:8080"))
	h.expectSeenAs(h.outside, "", "192.0.2.1:8080", "192.0.2.9")
	h.expectSeenAs(h.proxy, "", "192.0.2.1:8080", proxyAddr.String())

	onlyProxy := loadbalancer.Class{Name: "proxy", Rules: []loadbalancer.Rule{{Peers: []netip.Addr{proxyAddr}}}}
	h.config.Policy.Ingress = map[netip.Addr]loadbalancer.Class{webAddr.Addr(): onlyProxy}
	h.writeTable()
	h.expectClosed(h.outside, "192.0.2.1:8080")
	h.expectSeenAs(h.proxy, "", "192.0.2.1:8080", proxyAddr.String())

	h.run(h.self, `nft 'add table ip owner; add chain ip owner in { type filter hook input priority 0; }; add rule ip owner in th dport 8080 reject'`)
	defer h.run(h.self, "nft delete table ip owner")
	h.expectClosed(h.proxy, "192.0.2.1:8080")
}

func TestPortWithoutFrontendIsReset(t *testing.T) {
	h := newHost(t)
	h.writeTable()
	h.start(self, configOf("127.0.0.1:8080", "127.0.0.1:8080"))

	if _, err := seenAs(h.self, "tcp", "", "127.0.0.1:8080", replyTimeout); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}

// hold pauses a Service, and has the relay accept the proxy's connections to it.
func (h *host) hold() (_ *Supervisor, addr string) {
	service := loadbalancer.Frontend{Addr: netip.MustParseAddr("10.96.0.7")}
	h.config.Frontends[service] = loadbalancer.Service{Endpoints: []netip.AddrPort{netip.AddrPortFrom(webAddr.Addr(), 0)}}
	h.config.Closures = loadbalancer.Closures{
		Paused:   map[loadbalancer.Frontend][]netip.Addr{service: nil},
		Accepted: map[loadbalancer.Frontend][]netip.Addr{service: {proxyAddr}},
	}
	h.writeTable()

	done := make(chan error)
	go func() { done <- h.table.Hold(h.Context(), func(loadbalancer.Frontend, uint16) {}) }()
	h.Cleanup(func() { h.must(<-done) })

	cfg := configOf()
	cfg.Held = heldAddr
	s, _ := h.start(self, cfg)
	return s, "10.96.0.7:80"
}

func (h *host) release() {
	h.must(h.table.Apply(h.Context(), loadbalancer.Change{Closures: &loadbalancer.Closures{}}))
}

func TestHeldConnectionIsAcceptedAndKeepsItsAddress(t *testing.T) {
	h := newHost(t)
	_, addr := h.hold()
	conn := check(dial(h.proxy, "tcp", "", addr))(t)
	defer conn.Close()
	if got, err := exchange(conn, replyTimeout/100); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("while it is held, got %q, %v", got, err)
	}

	h.release()
	if got, err := exchange(conn, replyTimeout); got != proxyAddr.String() {
		t.Errorf("after the release, got %q, %v, want %s", got, err, proxyAddr)
	}
}

func TestHeldConnectionsPastTheLimitAreReset(t *testing.T) {
	h := newHost(t)
	s, addr := h.hold()

	const excess = 3
	results := make(chan error, MaxWaiting+excess)
	for range MaxWaiting + excess {
		conn, err := dial(h.proxy, "tcp", "", addr)
		if err != nil {
			results <- err
			continue
		}
		t.Cleanup(func() { _ = conn.Close() })
		go func() {
			_, err := conn.Read(make([]byte, 1))
			results <- err
		}()
	}

	for range excess {
		if err := <-results; !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("got %v, want a reset", err)
		}
	}
	h.must(s.Sync())
	if status, _ := s.Status(); status.Refused != excess {
		t.Errorf("%d connections were refused, want %d", status.Refused, excess)
	}

	h.release()
	for range MaxWaiting {
		h.must(<-results)
	}
}

func TestRelayOutlivesItsAgentAndHandsOver(t *testing.T) {
	h := newHost(t)
	h.publish(localhost, 8080, true)
	cfg := configOf("127.0.0.1:8080", "127.0.0.1:8080")
	_, stop := h.start(self, cfg)
	stop()
	h.expectSeenAs(h.self, "", "127.0.0.1:8080", hostAddr.String())

	open := check(dial(h.self, "tcp", "", "127.0.0.1:8080"))(t)
	defer open.Close()
	check(open.Read(make([]byte, 64)))(t)

	dir := t.TempDir()
	next := filepath.Join(dir, "skeind")
	h.must(exec.Command("cp", check(os.Executable())(t), next).Run())
	h.must(errors.Join(os.Chmod(dir, 0o755), os.Chmod(filepath.Dir(dir), 0o755)))
	s, _ := h.start(next, cfg)
	if got, err := exchange(open, replyTimeout); got != "ping" {
		t.Errorf("the old relay's connection returns %q, %v", got, err)
	}

	h.must(s.Stop())
	h.await("both relays to close the port", isFree)
	h.must(open.(*net.TCPConn).CloseWrite())
	if _, err := open.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("after a half-close, got %v", err)
	}
}

func isFree() bool {
	listener, err := net.Listen("tcp4", "127.0.0.1:8080")
	return err == nil && listener.Close() == nil
}

func TestRelayExitsWithAgentDuringUpgrade(t *testing.T) {
	h := newHost(t)
	cfg := configOf("127.0.0.1:8080", "127.0.0.1:8080")
	cfg.ExitWithAgent = true
	_, stop := h.start(self, cfg)
	if isFree() {
		t.Fatal("the relay does not listen")
	}

	stop()
	h.await("the relay to close the port", isFree)
}

func TestKilledRelayIsRestarted(t *testing.T) {
	h := newHost(t)
	h.publish(localhost, 8080, true)
	h.start(self, configOf("127.0.0.1:8080", "127.0.0.1:8080"))

	c := check(connect(h.dir))(t)
	defer c.close()
	h.must(c.kill())
	<-c.ended
	h.await("another relay", func() bool {
		_, err := seenAs(h.self, "tcp", "", "127.0.0.1:8080", replyTimeout)
		return err == nil
	})
}

func TestPortInUseIsReportedAndRetried(t *testing.T) {
	h := newHost(t)
	other := check(net.Listen("tcp4", "127.0.0.1:8080"))(t)
	s, _ := h.start(self, configOf("127.0.0.1:8080", "127.0.0.1:8080"))
	if status, _ := s.Status(); len(status.Unbound) != 1 || status.Unbound[0].Reason != "another program uses it" {
		t.Fatalf("Unbound = %v, want the TCP port", status.Unbound)
	}

	h.must(other.Close())
	h.await("the relay to open the port", func() bool {
		status, _ := s.Status()
		return len(status.Unbound) == 0
	})
}

func TestHostWithoutIPv6KeepsItsIPv4Ports(t *testing.T) {
	h := newHost(t)
	h.run(h.self, "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6")
	defer h.run(h.self, "echo 0 >/proc/sys/net/ipv6/conf/all/disable_ipv6")

	h.publish(netip.Addr{}, 8080, false)
	h.start(self, configOf("127.0.0.1:8080", "192.0.2.1:8080", "[::]:8080", "192.0.2.1:8080"))
	h.expectSeenAs(h.self, "", "127.0.0.1:8080", hostAddr.String())
	h.expectClosed(h.self, "[::1]:8080")
}
