package runc

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// SinceBoot reads the clock used for leases.
func (d *Driver) SinceBoot() time.Duration { return shim.SinceBoot() }

// Lease passes a Pod's deadlines to the shim.
func (d *Driver) Lease(_ context.Context, pod string, freeze, kill time.Duration) error {
	if err := checkPod(pod); err != nil {
		return err
	}
	d.recordLapse(pod)
	l := shim.Lease{Boot: shim.BootID(), Freeze: freeze, Kill: kill, Groups: d.groups.freezers(d.podCgroup(pod))}
	if err := d.shim.WriteLease(pod, l); err != nil {
		return fmt.Errorf("write lease of %s: %w", pod, err)
	}
	if d.isReleased(pod) { // released earlier or concurrently; the shim need not watch a Pod without processes
		return d.shim.RemoveLease(pod)
	}
	return nil
}

// LeaseFreeze implements container.Driver.
func (d *Driver) LeaseFreeze(pod string) (start, end time.Duration) {
	if checkPod(pod) != nil {
		return 0, 0
	}
	period := d.shim.ReadLeaseFreeze(pod)
	return period.Start, period.End
}

// watchLeaseFreezes notifies the watches when the shim freezes or resumes a Pod, until ctx is done.
func (d *Driver) watchLeaseFreezes(ctx context.Context) error {
	watch, err := shim.NewWatch(d.shim.LeaseFreezes(), syscall.IN_MOVED_TO)
	if err != nil {
		return err
	}
	defer func() { _ = watch.Close() }()

	for {
		entries, err := os.ReadDir(d.shim.LeaseFreezes())
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if !strings.HasPrefix(entry.Name(), ".") { // a temporary file
				d.watches.Notify(entry.Name())
			}
		}

		if err := watch.Wait(ctx); err != nil {
			return err
		}
	}
}

// LeaseGroups returns the cgroups for a lease that another process writes. Call it before that
// process renews a lease that has ended.
func (d *Driver) LeaseGroups(pod string) ([]string, error) {
	if err := checkPod(pod); err != nil {
		return nil, err
	}
	d.recordLapse(pod)
	return d.groups.freezers(d.podCgroup(pod)), nil
}

// recordLapse is called before a lease is renewed, and records whether the lease had expired. The
// record is needed to attribute exits to the expiry, because the driver may not yet have seen the
// exits of the containers that the shim killed.
func (d *Driver) recordLapse(pod string) {
	l, err := d.shim.ReadLease(pod)
	if err != nil || l.Boot != shim.BootID() || shim.SinceBoot() < l.Kill {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lapsed[pod] = time.Now()
}

// freezers returns a cgroup's directories. The first directory is used to freeze the cgroup.
func (c *cgroups) freezers(group string) []string {
	if c.unified {
		return []string{filepath.Join(cgroupMount, group)}
	}
	var out []string
	if root := c.mountPoints["freezer"]; root != "" {
		return append(out, filepath.Join(root, group))
	}
	for _, root := range c.roots {
		out = append(out, filepath.Join(root, group))
	}
	return out
}

// leaseLost reports whether a container was killed because its lease expired.
func (d *Driver) leaseLost(pod string, e *exit) bool {
	if e.Signal != int(syscall.SIGKILL) {
		return false
	}
	d.mu.Lock()
	until := d.lapsed[pod]
	d.mu.Unlock()
	if e.Finished.Before(until) {
		return true
	}
	l, err := d.shim.ReadLease(pod)
	return err == nil && l.Boot == shim.BootID() && shim.SinceBoot() >= l.Kill
}
