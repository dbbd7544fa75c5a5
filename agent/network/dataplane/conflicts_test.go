package dataplane

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/object/networking"
)

// sharedLink fakes a link on which another host may answer probes, and a leader that grants every
// lease.
type sharedLink struct {
	Floating

	mu       sync.Mutex
	other    net.HardwareAddr
	held     bool
	conflict string // reported in the last claim
}

func (l *sharedLink) Addresses() ([]netip.Addr, error) { return nil, nil }
func (l *sharedLink) Announce(netip.Addr) error        { return nil }

func (l *sharedLink) Hold(netip.Addr) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = true
	return nil
}

func (l *sharedLink) Probe(netip.Addr) (net.HardwareAddr, error) {
	time.Sleep(time.Second)
	return l.other, nil
}

func (l *sharedLink) requestLeases(_ context.Context, claims, _ []lease.Claim) ([]netip.Addr, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conflict = claims[0].Conflict
	return []netip.Addr{claims[0].Addr}, nil
}

func TestNewAddressIsProbedBeforeUse(t *testing.T) {
	t.Parallel()
	addr := netip.MustParseAddr("192.0.2.50")
	other := net.HardwareAddr{2, 0, 0, 0, 0, 7}
	for name, tt := range map[string]struct {
		other                           net.HardwareAddr
		unverified, unprobed            bool
		heldDuringProbe, heldAfterProbe bool
		conflict                        string
	}{
		"new and free":          {unverified: true, heldAfterProbe: true},
		"new and in use":        {unverified: true, other: other, conflict: other.String()},
		"failover and in use":   {other: other, heldDuringProbe: true, heldAfterProbe: true, conflict: other.String()},
		"probes are turned off": {unverified: true, unprobed: true, other: other, heldDuringProbe: true, heldAfterProbe: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			link := &sharedLink{other: tt.other}
			f := newFloating(link, link.requestLeases, networking.Ranges{}, slog.New(slog.DiscardHandler))
			f.set(addressAssignment{
				owned:      []lease.Claim{{Addr: addr, Generation: 1}},
				unverified: map[netip.Addr]bool{addr: tt.unverified}, unprobed: map[netip.Addr]bool{addr: tt.unprobed},
			})
			go f.run(t.Context())
			check := func(when string, held bool, conflict string) {
				link.mu.Lock()
				defer link.mu.Unlock()
				if link.held != held || link.conflict != conflict {
					t.Errorf("%s, %s the probe: got held = %t, conflict = %q; want %t, %q", name, when, link.held, link.conflict, held, conflict)
				}
			}
			time.Sleep(500 * time.Millisecond)
			check("during", tt.heldDuringProbe, "")
			time.Sleep(time.Second)
			check("after", tt.heldAfterProbe, tt.conflict)
		})
	}
}
