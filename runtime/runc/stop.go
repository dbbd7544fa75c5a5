package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/skein-dev/skein/internal/docker/containerstop"
	"github.com/skein-dev/skein/runtime/container"
)

// stopSignal returns the signal that asks a container to stop.
func (d *Driver) stopSignal(id container.ID) syscall.Signal {
	var spec struct{ StopSignal string }
	if err := readJSON(filepath.Join(d.containerDir(id), specFile), &spec); err != nil {
		return syscall.SIGTERM
	}
	return containerstop.ParseSignal(spec.StopSignal)
}

// Stop sends the stop signal and, after grace, SIGKILL to all of the container's processes.
func (d *Driver) Stop(ctx context.Context, id container.ID, grace time.Duration) error {
	b := d.instance(id)
	if b == nil {
		return fmt.Errorf("stop %s: %w", id, container.ErrNotFound)
	}
	if err := d.stop(ctx, b, grace); err != nil && !errors.Is(err, container.ErrNotFound) {
		return fmt.Errorf("stop %s: %w", id, err)
	}
	return nil
}

func (d *Driver) stop(ctx context.Context, b *instance, grace time.Duration) error {
	if d.recordExit(b) {
		return nil
	}
	if grace > 0 {
		stopResending, err := containerstop.SendSignal(ctx, b.proc.PID, d.stopSignal(b.id), b.signal)
		if err != nil {
			return err
		}
		timeoutCtx, cancel := context.WithTimeout(ctx, grace)
		err = d.awaitExit(timeoutCtx, b)
		cancel()
		stopResending()
		if err == nil || !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
	}
	d.groups.kill(d.cgroup(b.id))
	if err := b.signal(syscall.SIGKILL); err != nil {
		return err
	}
	if err := d.thaw(b.id.Pod); err != nil { // processes frozen by cgroup v1 do not die until thawed
		return err
	}
	return d.awaitExit(ctx, b)
}

// Remove deletes a container, its root file system and its logs. A running container is killed
// first.
func (d *Driver) Remove(ctx context.Context, id container.ID) error {
	if err := checkID(id); err != nil {
		return err
	}
	if b := d.instance(id); b != nil {
		if err := d.stop(ctx, b, 0); err != nil && !errors.Is(err, container.ErrNotFound) {
			return fmt.Errorf("remove %s: %w", id, err)
		}
	}
	defer d.ids.lock(id)()
	if b := d.instance(id); b != nil {
		if err := d.finish(ctx, b); err != nil {
			return fmt.Errorf("remove %s: %w", id, err)
		}
	}
	if err := d.clear(id); err != nil {
		return fmt.Errorf("remove %s: %w", id, err)
	}
	// Remove the directory last. If the driver is killed before that, the next driver finds the
	// directory and can finish the removal.
	tombstone := filepath.Join(d.podDir(id.Pod), ".gone-"+filepath.Base(d.containerDir(id)))
	if err := ignoreMissing(os.Rename(d.containerDir(id), tombstone)); err != nil {
		return fmt.Errorf("remove %s: %w", id, err)
	}
	d.drop(id)
	return os.RemoveAll(tombstone)
}

const logDrainTimeout = 2 * time.Second // for the shim to read the remaining output

// finish cleans up after a container whose exit has been recorded. It completes the log and removes
// the container's runc state and cgroups. The root file system and the log remain. The caller must
// hold the lock for the container's ID.
func (d *Driver) finish(ctx context.Context, b *instance) error {
	timeoutCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logDrainTimeout)
	defer cancel()
	if !d.hasOwnPIDs(b) {
		d.groups.kill(d.cgroup(b.id)) // the main process was not PID 1, so its exit did not kill the other processes
	}
	errLog := d.shim.EndLog(timeoutCtx, b.id.String())
	// The embedded runc keeps only cgroups and a state directory, which are removed below. A custom
	// runc may keep more.
	if _, err := os.Stat(d.runcDir(b.id)); err == nil && d.cfg.Resident == nil {
		// Do not pass -f, because it would take 100 ms. If the command fails, the cleanup below
		// does the same work.
		log := filepath.Join(d.bundle(b.id), "delete.log")
		deleteCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if err := d.runc(deleteCtx, func() {}, log, [3]*os.File{}, "delete", b.id.String()); err != nil {
			d.log.Debug("runc failed to delete container", "container", b.id, "err", err)
		}
	}
	return errors.Join(errLog, d.groups.remove(d.cgroup(b.id)), unmountAll(d.messageDir(b.id)), unmountVolumes(d.bundle(b.id)), os.RemoveAll(d.runcDir(b.id)))
}
