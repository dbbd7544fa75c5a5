package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// Freeze pauses all processes of the given Pods while work runs. The shim performs the freeze and
// ends it after timeout, even if this agent dies.
func (d *Driver) Freeze(ctx context.Context, pods []string, timeout time.Duration, work func(context.Context) error) (err error) {
	for _, pod := range pods {
		if err := checkPod(pod); err != nil {
			return err
		}
	}
	if !d.groups.unified && d.groups.mountPoints["freezer"] == "" {
		return errors.New("freeze Pods: this node's kernel has no freezer cgroup")
	}
	select { // if a Pod has two volumes, freeze it for one volume at a time
	case d.freezing <- struct{}{}:
		defer func() { <-d.freezing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("exceeded the freeze limit of %v: %w", timeout, container.ErrThawed))
	defer cancel()
	until := shim.SinceBoot() + timeout
	defer func() {
		for _, pod := range pods {
			err = errors.Join(err, d.thaw(pod))
		}
	}()
	for _, pod := range pods {
		if err := d.shim.WriteFreeze(pod, shim.Freeze{Boot: shim.BootID(), Until: until, Groups: d.groups.freezers(d.podCgroup(pod))}); err != nil {
			return fmt.Errorf("freeze %s: %w", pod, err)
		}
	}
	for _, pod := range pods {
		for wait := 100 * time.Microsecond; !d.groups.frozen(d.podCgroup(pod)); wait = min(2*wait, 5*time.Millisecond) {
			select {
			case <-ctx.Done():
				return fmt.Errorf("freeze %s: %w", pod, context.Cause(ctx))
			case <-time.After(wait):
			}
		}
	}
	if err := work(ctx); err != nil {
		return err
	}
	for _, pod := range pods {
		if freeze, err := d.shim.ReadFreeze(pod); err != nil || freeze.Until != until || shim.SinceBoot() >= until || !d.groups.frozen(d.podCgroup(pod)) {
			return fmt.Errorf("freeze %s: %w", pod, container.ErrThawed)
		}
	}
	return nil
}

// thaw resumes a Pod if Freeze has paused it, without waiting for the shim to do so.
func (d *Driver) thaw(pod string) error {
	freeze, err := d.shim.ReadFreeze(pod)
	if err != nil {
		return ignoreMissing(err)
	}
	if now := shim.SinceBoot(); now < freeze.Until {
		freeze.Until = now
		if err := d.shim.WriteFreeze(pod, freeze); err != nil {
			return fmt.Errorf("thaw %s: %w", pod, err)
		}
	}
	if l, err := d.shim.ReadLease(pod); err == nil && l.Boot == shim.BootID() && shim.SinceBoot() >= l.Freeze {
		return nil // the Pod stays frozen, because its lease has expired
	}
	d.groups.thaw(d.podCgroup(pod))
	return d.shim.RemoveFreeze(pod)
}

// frozen reports whether all processes in a cgroup are frozen. A missing cgroup counts as frozen.
func (c *cgroups) frozen(group string) bool {
	dir := c.freezers(group)[0]
	if c.unified {
		text, err := os.ReadFile(filepath.Join(dir, "cgroup.events"))
		return errors.Is(err, os.ErrNotExist) || field(string(text), "frozen") == 1
	}
	text, err := os.ReadFile(filepath.Join(dir, "freezer.state"))
	return errors.Is(err, os.ErrNotExist) || strings.TrimSpace(string(text)) == "FROZEN"
}

// thaw resumes a cgroup, if it exists.
func (c *cgroups) thaw(group string) {
	dir := c.freezers(group)[0]
	name := "freezer.state"
	text := "THAWED"
	if c.unified {
		name = "cgroup.freeze"
		text = "0"
	}
	if f, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY, 0); err == nil {
		_, _ = f.WriteString(text) // on failure, the shim retries
		_ = f.Close()
	}
}
