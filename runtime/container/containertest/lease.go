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
}

// SinceBoot reads the clock used for leases.
func (d *Driver) SinceBoot() time.Duration { return time.Since(boot) }

// Lease sets a Pod's deadlines. The freeze deadline only affects the result of Frozen, because fake
// processes do no work.
func (d *Driver) Lease(ctx context.Context, pod string, freeze, kill time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if old := d.leases[pod]; old != nil {
		old.killTimer.Stop()
	}
	l := &lease{freeze: freeze, kill: kill}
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

// Frozen reports whether a Pod is currently frozen.
func (d *Driver) Frozen(pod string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.leases[pod]
	return d.frozen[pod] || l != nil && d.SinceBoot() >= l.freeze
}
