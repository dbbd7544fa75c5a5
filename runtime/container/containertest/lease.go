package containertest

import (
	"context"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// exitKilled is the exit code after SIGKILL.
const exitKilled = 137

// boot is the boot time of every fake node.
var boot = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// A lease holds the deadlines for a Pod's containers.
type lease struct {
	freeze, kill time.Duration
	killTimer    *time.Timer
	freezeTimer  *time.Timer

	frozenAt, thawedAt time.Duration // the result of LeaseFreeze
}

func (l *lease) isFrozen() bool { return l.frozenAt != 0 && l.thawedAt == 0 }

// SinceBoot reads the clock used for leases.
func (d *Driver) SinceBoot() time.Duration { return time.Since(boot) }

// Lease sets a Pod's deadlines. The freeze deadline only affects the results of Frozen and
// LeaseFreeze, because fake processes do no work.
func (d *Driver) Lease(ctx context.Context, pod string, freeze, kill time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := &lease{freeze: freeze, kill: kill}
	if old := d.leases[pod]; old != nil {
		old.killTimer.Stop()
		old.freezeTimer.Stop()
		l.frozenAt = old.frozenAt
		l.thawedAt = old.thawedAt
	}
	if now := d.SinceBoot(); l.isFrozen() && now < freeze {
		l.thawedAt = now
		d.watches.Notify(pod)
	}

	l.freezeTimer = time.AfterFunc(freeze-d.SinceBoot(), func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.leases[pod] == l && !l.isFrozen() {
			l.frozenAt = d.SinceBoot()
			l.thawedAt = 0
			d.watches.Notify(pod)
		}
	})
	l.killTimer = time.AfterFunc(kill-d.SinceBoot(), func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.leases[pod] != l {
			return // renewed
		}
		for id, b := range d.instances {
			if id.Pod == pod && b.status.State == container.Running {
				b.status.LeaseLost = true
				d.exit(b, exitKilled, false)
			}
		}
	})
	d.leases[pod] = l
	return ctx.Err()
}

// LeaseFreeze implements container.Driver.
func (d *Driver) LeaseFreeze(pod string) (start, end time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()

	l := d.leases[pod]
	if l == nil {
		return 0, 0
	}
	if now := d.SinceBoot(); now >= l.freeze && !l.isFrozen() {
		return now, 0 // Frozen is already true, and freezeTimer fires at this instant
	}
	return l.frozenAt, l.thawedAt
}

// Frozen reports whether a Pod is currently frozen.
func (d *Driver) Frozen(pod string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.leases[pod]
	return d.frozen[pod] || l != nil && d.SinceBoot() >= l.freeze
}
