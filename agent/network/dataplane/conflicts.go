package dataplane

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/cluster/lease"
)

// probeInterval is the interval at which an address that this node holds is probed again.
const probeInterval = 30 * time.Second

// A conflictProber checks whether other hosts respond to probes for this node's pool addresses.
// Probes run in the background, because waiting for one would delay lease renewals for too long.
type conflictProber struct {
	host    Floating
	log     *slog.Logger
	running sync.WaitGroup

	mu     sync.Mutex
	probes map[netip.Addr]*probe
}

// A probe is the latest probe of an address.
type probe struct {
	generation uint64
	started    time.Time
	done       bool   // a probe of this generation has finished
	conflict   string // MAC address of the host that responded, if any
}

// result returns the outcome of the latest finished probe for a claim.
func (p *conflictProber) result(c lease.Claim) (conflict string, done bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if last := p.probes[c.Addr]; last != nil && last.generation == c.Generation {
		return last.conflict, last.done
	}
	return "", false
}

// startIfDue probes an address unless it was probed recently. This node must already have been
// granted the address. Otherwise the previous holder might respond to the probe.
func (p *conflictProber) startIfDue(c lease.Claim) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.probes[c.Addr]
	if last == nil || last.generation != c.Generation {
		last = &probe{generation: c.Generation}
		p.probes[c.Addr] = last
	} else if time.Since(last.started) < probeInterval {
		return
	}
	last.started = time.Now()
	p.running.Go(func() {
		mac, err := p.host.Probe(c.Addr)
		if err != nil {
			p.log.Warn("cannot probe pool address; assuming it is free", "addr", c.Addr, "err", err)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		last.done = true
		last.conflict = mac.String()
	})
}

// retain forgets the addresses that are not in claims.
func (p *conflictProber) retain(claims []lease.Claim) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.probes, func(addr netip.Addr, _ *probe) bool {
		return !slices.ContainsFunc(claims, func(c lease.Claim) bool { return c.Addr == addr })
	})
}
