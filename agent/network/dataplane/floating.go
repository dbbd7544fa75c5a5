package dataplane

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/signals/notify"
)

// announceAfter lists the delays after which a new or refreshed address is announced. Announcements
// are repeated because neighbors can miss frames, and switches take a while to start forwarding.
var announceAfter = []time.Duration{0, 100 * time.Millisecond, 500 * time.Millisecond, time.Second, 2 * time.Second, 4 * time.Second}

const (
	// leaseRetryInterval is the delay before retrying a lease request that was not granted.
	leaseRetryInterval = 50 * time.Millisecond
	// sweepInterval is how often the host is checked for leftover pool addresses.
	sweepInterval = time.Minute
)

// A floating manages this node's pool addresses. The node holds exactly the addresses that are
// assigned to it in the store, and only while the leader renews their leases.
//
// An address that a provider routes needs no lease, because the route decides which node receives its
// traffic. The node holds it without a leader, and until the route has moved. It still requests the
// lease, which shows the leader that the node works.
type floating struct {
	host          Floating
	requestLeases func(ctx context.Context, claims, released []lease.Claim) ([]netip.Addr, error)
	log           *slog.Logger
	wake          notify.Signal
	start         time.Time

	networks hostNetworks
	prober   conflictProber

	mu         sync.Mutex
	assignment *addressAssignment // nil until the store has been read

	// The remaining fields are only accessed by run.
	leases    *lease.AddressHolder
	held      map[netip.Addr]uint64 // held addresses and their generations
	announced map[netip.Addr]announcement
	lastSweep time.Time
	lastErr   string
}

// An announcement counts how often an address has been announced since it was acquired.
type announcement struct {
	since time.Time
	count int
}

func newFloating(host Floating, requestLeases func(context.Context, []lease.Claim, []lease.Claim) ([]netip.Addr, error), ranges networking.Ranges, log *slog.Logger) *floating {
	return &floating{
		host: host, requestLeases: requestLeases, log: log, wake: notify.New(), start: time.Now(),
		networks: hostNetworks{host: host, ranges: ranges, log: log},
		prober:   conflictProber{host: host, log: log, probes: map[netip.Addr]*probe{}},
		leases:   lease.NewAddressHolder(), held: map[netip.Addr]uint64{}, announced: map[netip.Addr]announcement{},
	}
}

// set updates the address assignment.
func (f *floating) set(s addressAssignment) {
	f.mu.Lock()
	f.assignment = &s
	f.mu.Unlock()
	f.wake.Notify()
}

// reannounce announces this node's addresses again. It is called after a link goes down or changes.
func (f *floating) reannounce() {
	f.networks.invalidate()
	f.mu.Lock()
	if f.assignment != nil {
		f.assignment.reannounce = true
	}
	f.mu.Unlock()
	f.wake.Notify()
}

// run maintains the addresses until ctx is canceled. After that, the addresses expire unless a
// restarted agent renews them in time.
func (f *floating) run(ctx context.Context) error {
	if f.host == nil || f.requestLeases == nil {
		return nil
	}
	defer f.prober.running.Wait()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.wake:
		case <-timer.C:
		}
		f.mu.Lock()
		var assigned addressAssignment
		known := f.assignment != nil
		if known {
			assigned = *f.assignment
			f.assignment.reannounce = false
		}
		f.mu.Unlock()
		if !known {
			continue
		}
		timer.Reset(f.step(ctx, assigned))
	}
}

func (f *floating) since() time.Duration { return time.Since(f.start) }

// step releases, renews and announces addresses, and returns the delay until the next step.
func (f *floating) step(ctx context.Context, assigned addressAssignment) time.Duration {
	released := f.release(assigned)
	f.prober.retain(assigned.owned)
	for _, addr := range assigned.routed {
		f.configure(addr)
	}
	if len(assigned.owned)+len(released) == 0 {
		if len(assigned.routed) > 0 {
			return lease.AddressRenew
		}
		if len(assigned.others) == 0 {
			return time.Hour
		}
		return sweepInterval
	}
	if assigned.reannounce {
		clear(f.announced)
	}
	claims := slices.Clone(assigned.owned)
	for i, c := range claims {
		if f.leases.Held(f.since(), c.Addr) == 0 { // expired in the kernel, or never configured
			delete(f.held, c.Addr)
			delete(f.announced, c.Addr)
		}
		claims[i].Held = f.leases.LastHeld(c.Addr)
		claims[i].Conflict, _ = f.prober.result(c)
	}
	sent := f.since()
	callCtx, cancel := context.WithTimeout(ctx, lease.AddressMaxDelay)
	granted, err := f.requestLeases(callCtx, claims, released)
	cancel()
	if err != nil && ctx.Err() == nil {
		f.log.Debug("failed to renew address leases", "err", err)
	}
	wait := lease.AddressRenew
	for _, c := range claims {
		if slices.Contains(granted, c.Addr) && f.mayHold(assigned, c) && f.leases.Granted(f.since(), sent, c) {
			f.hold(c, sent)
		} else if _, held := f.held[c.Addr]; !held {
			wait = leaseRetryInterval
		}
	}
	for addr := range f.held {
		if !slices.Contains(assigned.routed, addr) {
			f.announce(addr)
		}
	}
	return wait
}

// mayHold reports whether a granted address may be configured, and starts a probe if one is due. A
// new address may be configured only after it passes a probe. An address that is already in service
// is configured immediately, so that failover stays fast.
func (f *floating) mayHold(assigned addressAssignment, c lease.Claim) bool {
	if assigned.unprobed[c.Addr] {
		return true
	}
	f.prober.startIfDue(c)
	conflict, done := f.prober.result(c)
	return !assigned.unverified[c.Addr] || done && conflict == ""
}

// release removes the addresses that are no longer assigned to this node. It returns claims for
// those whose leases had not expired yet.
func (f *floating) release(assigned addressAssignment) []lease.Claim {
	var released []lease.Claim
	for addr := range f.held {
		generation, foreign := assigned.others[addr]
		if mine := slices.ContainsFunc(assigned.owned, func(c lease.Claim) bool { return c.Addr == addr }); mine {
			continue
		}
		if !slices.Contains(assigned.routed, addr) && !f.drop(addr) {
			continue // the kernel expires the address soon
		}
		if held := f.leases.Held(f.since(), addr); foreign && held > 0 {
			released = append(released, lease.Claim{Addr: addr, Generation: generation, Held: held})
		}
		f.leases.Drop(addr, generation)
		delete(f.held, addr)
		delete(f.announced, addr)
	}
	if time.Since(f.lastSweep) < sweepInterval {
		return released
	}
	f.lastSweep = time.Now()
	all, err := f.host.Addresses()
	if err != nil {
		f.log.Warn("failed to list leftover pool addresses", "err", err)
	}
	for _, addr := range all {
		if _, foreign := assigned.others[addr]; foreign && !slices.Contains(assigned.routed, addr) && f.drop(addr) {
			f.log.Warn("removed pool address that is not assigned to this node", "addr", addr)
		}
	}
	return released
}

func (f *floating) drop(addr netip.Addr) bool {
	err := f.host.Drop(addr)
	if err != nil {
		f.log.Error("failed to remove pool address", "addr", addr, "err", err)
	}
	return err == nil
}

// configure assigns an address to the host or extends its lifetime, and reports whether it succeeded.
func (f *floating) configure(addr netip.Addr) bool {
	err := f.host.Hold(addr)
	if err != nil && err.Error() != f.lastErr {
		f.lastErr = err.Error()
		f.log.Error("failed to configure pool address", "addr", addr, "err", err)
	}
	return err == nil
}

// hold configures an address whose lease was granted.
func (f *floating) hold(c lease.Claim, sent time.Duration) {
	if !f.configure(c.Addr) {
		return
	}
	if f.since() > sent+lease.AddressMaxDelay { // the process stalled, so the lease may have expired
		f.drop(c.Addr)
		return
	}
	if f.held[c.Addr] != c.Generation {
		delete(f.announced, c.Addr)
		f.log.Info("acquired pool address", "addr", c.Addr)
	}
	f.held[c.Addr] = c.Generation
}

// announce announces an address to the neighbors if an announcement is due.
func (f *floating) announce(addr netip.Addr) {
	a, ok := f.announced[addr]
	if !ok {
		a.since = time.Now()
	}
	if a.count < len(announceAfter) && time.Since(a.since) >= announceAfter[a.count] {
		a.count++
		if err := f.host.Announce(addr); err != nil {
			f.log.Warn("failed to announce pool address", "addr", addr, "err", err)
		}
	}
	f.announced[addr] = a
}
