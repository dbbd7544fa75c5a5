package relay

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/skein-dev/skein/internal/project/composenet"
)

func TestSourceFor(t *testing.T) {
	t.Parallel()
	const host, local, dialed = "192.0.2.1", "10.64.0.0", "2001:db8:1::1"
	s := newServer()
	s.config.Store(&Config{Host: netip.MustParseAddr(host), Local: netip.MustParseAddr(local)})

	for client, want := range map[string]string{
		"127.0.0.1":       host,
		"198.51.100.7":    "198.51.100.7",
		"::1":             local,
		"fd00::7":         local,
		"fe80::7%eth0":    local,
		"2001:db8:1::7":   local,
		"2001:db8:2::7":   StandIn(netip.MustParseAddr("2001:db8:2::1")).String(),
		"2001:db8:1:1::7": StandIn(netip.MustParseAddr("2001:db8:1:1::")).String(),
	} {
		if got := s.sourceFor(netip.MustParseAddr(client), netip.MustParseAddr(dialed), Port{}); got.String() != want {
			t.Errorf("source for %s = %s, want %s", client, got, want)
		}
	}

	loopback := netip.MustParseAddr("127.0.0.1")
	if got := s.sourceFor(loopback, loopback, Port{HostIsLocal: true}); got.String() != local {
		t.Errorf("with HostIsLocal, source for %s = %s, want %s", loopback, got, local)
	}
}

func TestStandInsSpreadOverTheirRange(t *testing.T) {
	t.Parallel()
	const networks = 1000
	random := rand.NewChaCha8([32]byte{1})

	seen := map[netip.Addr]bool{}
	for range networks {
		var b [16]byte
		_, _ = random.Read(b[:])
		addr := StandIn(netip.AddrFrom16(b))
		if !composenet.StandInRange.Contains(addr) {
			t.Fatalf("%s is outside %s", addr, composenet.StandInRange)
		}
		seen[addr] = true
	}
	if len(seen) != networks {
		t.Errorf("%d networks have %d addresses", networks, len(seen))
	}
}

func TestOnlyTheLatestVisitorsAreRemembered(t *testing.T) {
	t.Parallel()
	network := func(n int) netip.Prefix {
		return networkOf(netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 0, byte(n >> 16), byte(n >> 8), byte(n)}))
	}
	var v visitors
	for n := range maxVisitors + 1 {
		v.add(network(n))
	}

	for n, want := range map[int]bool{0: false, maxVisitors / 2: true, maxVisitors: true} {
		if got := slices.Contains(v.lookUp(StandIn(network(n).Addr())), network(n)); got != want {
			t.Errorf("visitor %d is remembered: %t, want %t", n, got, want)
		}
	}
}
