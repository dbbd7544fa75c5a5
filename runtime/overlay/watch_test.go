//go:build kernel

package overlay

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// watch runs Watch until the test ends. It returns once Watch has subscribed to the kernel's events.
func watch(t *testing.T, m *testNS) <-chan struct{} {
	t.Helper()
	changed := make(chan struct{}, 64)
	done := make(chan error, 1)
	go func() { done <- m.f.Watch(t.Context(), func() { changed <- struct{}{} }) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	probe := &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("198.51.100.1/32"))}
	for deadline := time.After(replyTimeout); ; {
		must(t, m.h.AddrAdd(m.link("lo"), probe))
		must(t, m.h.AddrDel(m.link("lo"), probe))
		select {
		case <-changed:
			return changed
		case <-time.After(3 * debounceDelay):
		case <-deadline:
			t.Fatal("Watch reports no change")
		}
	}
}

// noticed calls change and reports whether Watch then reports a change.
func noticed(t *testing.T, changed <-chan struct{}, change func()) bool {
	t.Helper()
	for drained := false; !drained; { // discard reports of earlier changes
		select {
		case <-changed:
		case <-time.After(3 * debounceDelay):
			drained = true
		}
	}
	change()
	select {
	case <-changed:
		return true
	case <-time.After(replyTimeout):
		return false
	}
}

func TestWatchReportsAndSetRepairs(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	cable(a, "eth0", "192.168.0.1/24", b, "eth0", "192.168.0.2/24")
	resolver := netip.MustParseAddr("169.254.53.53")
	cfg := Config{Mode: Tunnel, Network: 7, Resolver: resolver}
	set(t, cfg, []*testNS{a, b}, []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")})
	pa := a.pod("10.64.1.5", 1450)
	pb := b.pod("10.64.2.5", 1450)
	changed := watch(t, a)
	config := *a.f.config
	for name, change := range map[string]func(){
		"VXLAN link": func() { must(t, a.h.LinkDel(a.link(VXLANLink))) },
		"routes": func() {
			routes, err := a.h.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Protocol: Protocol, Type: unix.RTN_UNICAST}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TYPE)
			must(t, err)
			for _, r := range routes {
				r.Scope = netlink.SCOPE_NOWHERE
				must(t, a.h.RouteDel(&r))
			}
		},
		"resolver address": func() {
			must(t, a.h.AddrDel(a.link("lo"), &netlink.Addr{IPNet: &net.IPNet{IP: resolver.AsSlice(), Mask: net.CIDRMask(32, 32)}}))
		},
	} {
		if !noticed(t, changed, change) {
			t.Errorf("%s deleted: Watch did not report it", name)
		}
		if problems, err := a.f.Check(t.Context()); err != nil || len(problems) == 0 {
			t.Errorf("%s deleted: Check() = %v, %v, want a problem", name, problems, err)
		}
		must(t, a.f.Set(t.Context(), config))
		if problems, err := a.f.Check(t.Context()); err != nil || len(problems) > 0 {
			t.Errorf("Check() after Set = %v, %v, want no problems", problems, err)
		}
		checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1450)
	}
}
