package dataplane

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/internal/notify"
)

// announceAfter says when an address is announced that has come here, or may have to be known
// anew: neighbours miss frames, and switches need a while to forward them.
var announceAfter = []time.Duration{0, 100 * time.Millisecond, 500 * time.Millisecond, time.Second, 2 * time.Second, 4 * time.Second}

const (
	// askSoon is how soon to ask again for an address that this node does not have yet.
	askSoon = 50 * time.Millisecond
	// sweepFloating is how often addresses are looked for that somebody has left here.
	sweepFloating = time.Minute
)

// A floating keeps this machine's part of the addresses that move between machines: those that
// the log gives it it has, as long as the leader renews their leases, and no other.
type floating struct {
	machine Floating
	ask     func(ctx context.Context, wanted, released []lease.Claim) ([]netip.Addr, error)
	log     *slog.Logger
	news    notify.Signal
	began   time.Time

	networks hostNetworks
	prober   conflictProber

	mu    sync.Mutex
	share *share // nil: the log was not read yet

	// What follows is of run alone.
	leases    *lease.AddressHolder
	here      map[netip.Addr]uint64 // addresses that this machine has, with their generations
	announced map[netip.Addr]announcement
	swept     time.Time
	trouble   string
}

// An announcement is how often an address was announced since it came.
type announcement struct {
	since time.Time
	times int
}

func newFloating(machine Floating, ask func(context.Context, []lease.Claim, []lease.Claim) ([]netip.Addr, error), log *slog.Logger) *floating {
	return &floating{
		machine: machine, ask: ask, log: log, news: notify.New(), began: time.Now(),
		networks: hostNetworks{machine: machine, log: log},
		prober:   conflictProber{machine: machine, log: log, probes: map[netip.Addr]*probe{}},
		leases:   lease.NewAddressHolder(), here: map[netip.Addr]uint64{}, announced: map[netip.Addr]announcement{},
	}
}

// set takes in what the log says.
func (f *floating) set(s share) {
	f.mu.Lock()
	f.share = &s
	f.mu.Unlock()
	f.news.Notify()
}

// again has the neighbours told anew where this machine's addresses are: its link was away, or
// is another.
func (f *floating) again() {
	f.networks.invalidate()
	f.mu.Lock()
	if f.share != nil {
		f.share.again = true
	}
	f.mu.Unlock()
	f.news.Notify()
}

// run works until ctx ends. Addresses go then, unless the next agent asks for them in time.
func (f *floating) run(ctx context.Context) error {
	if f.machine == nil || f.ask == nil {
		return nil
	}
	defer f.prober.running.Wait()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.news:
		case <-timer.C:
		}
		f.mu.Lock()
		var now share
		known := f.share != nil
		if known {
			now = *f.share
			f.share.again = false
		}
		f.mu.Unlock()
		if !known {
			continue
		}
		timer.Reset(f.step(ctx, now))
	}
}

func (f *floating) since() time.Duration { return time.Since(f.began) }

// step does what is due and returns when to look again.
func (f *floating) step(ctx context.Context, now share) time.Duration {
	released := f.letGo(now)
	f.prober.retain(now.mine)
	if len(now.mine)+len(released) == 0 {
		if len(now.others) == 0 {
			return time.Hour
		}
		return sweepFloating
	}
	if now.again {
		clear(f.announced)
	}
	wanted := slices.Clone(now.mine)
	for i, c := range wanted {
		if f.leases.Held(f.since(), c.Addr) == 0 { // the kernel does not answer at it any more, or it never came
			delete(f.here, c.Addr)
			delete(f.announced, c.Addr)
		}
		wanted[i].Held = f.leases.Had(c.Addr)
		wanted[i].Conflict, _ = f.prober.result(c)
	}
	sent := f.since()
	call, cancel := context.WithTimeout(ctx, lease.AddressAnswer)
	granted, err := f.ask(call, wanted, released)
	cancel()
	if err != nil && ctx.Err() == nil {
		f.log.Debug("the leader has not heard who has which address", "err", err)
	}
	wait := lease.AddressRenew
	for _, c := range wanted {
		if slices.Contains(granted, c.Addr) && f.mayHold(now, c) && f.leases.Granted(f.since(), sent, c) {
			f.hold(c, sent)
		} else if _, here := f.here[c.Addr]; !here {
			wait = askSoon
		}
	}
	for addr := range f.here {
		f.announce(addr)
	}
	return wait
}

// mayHold reports whether a granted address may be configured, and starts a probe if one is due. A
// new address waits for its probe. One that is in service does not, so that failover stays fast.
func (f *floating) mayHold(now share, c lease.Claim) bool {
	if now.unprobed[c.Addr] {
		return true
	}
	f.prober.startIfDue(c)
	conflict, done := f.prober.result(c)
	return !now.unverified[c.Addr] || done && conflict == ""
}

// letGo takes addresses away that are not this machine's, and returns those that it had.
func (f *floating) letGo(now share) []lease.Claim {
	var released []lease.Claim
	for addr := range f.here {
		generation, others := now.others[addr]
		if mine := slices.ContainsFunc(now.mine, func(c lease.Claim) bool { return c.Addr == addr }); mine {
			continue
		}
		if !f.drop(addr) {
			continue // the kernel does it, soon
		}
		if held := f.leases.Held(f.since(), addr); others && held > 0 {
			released = append(released, lease.Claim{Addr: addr, Generation: generation, Held: held})
		}
		f.leases.Drop(addr, generation)
		delete(f.here, addr)
		delete(f.announced, addr)
	}
	if time.Since(f.swept) < sweepFloating {
		return released
	}
	f.swept = time.Now()
	all, err := f.machine.Addresses()
	if err != nil {
		f.log.Warn("cannot look for addresses of pools that were left here", "err", err)
	}
	for _, addr := range all {
		if _, others := now.others[addr]; others && f.drop(addr) {
			f.log.Warn("this machine had an address that is not its own; it was taken away", "addr", addr)
		}
	}
	return released
}

func (f *floating) drop(addr netip.Addr) bool {
	err := f.machine.Drop(addr)
	if err != nil {
		f.log.Error("cannot take an address away", "addr", addr, "err", err)
	}
	return err == nil
}

// hold has the machine answer at an address for another while.
func (f *floating) hold(c lease.Claim, sent time.Duration) {
	if err := f.machine.Hold(c.Addr); err != nil {
		if text := err.Error(); text != f.trouble {
			f.trouble = text
			f.log.Error("cannot answer at an address of a pool", "addr", c.Addr, "err", err)
		}
		return
	}
	if f.since() > sent+lease.AddressAnswer { // this program was held up meanwhile
		f.drop(c.Addr)
		return
	}
	if f.here[c.Addr] != c.Generation {
		delete(f.announced, c.Addr)
		f.log.Info("this node answers at an address of a pool", "addr", c.Addr)
	}
	f.here[c.Addr] = c.Generation
}

// announce tells the neighbours where an address is, if that is due.
func (f *floating) announce(addr netip.Addr) {
	a, begun := f.announced[addr]
	if !begun {
		a.since = time.Now()
	}
	if a.times < len(announceAfter) && time.Since(a.since) >= announceAfter[a.times] {
		a.times++
		if err := f.machine.Announce(addr); err != nil {
			f.log.Warn("the neighbours were not told where an address is", "addr", addr, "err", err)
		}
	}
	f.announced[addr] = a
}
