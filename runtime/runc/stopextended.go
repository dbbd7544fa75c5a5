package runc

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/internal/docker/containerstop"
	"github.com/skein-dev/skein/runtime/container"
)

// StopExtended implements container.Driver.
func (d *Driver) StopExtended(ctx context.Context, id container.ID, grace, extension time.Duration) (killed bool, err error) {
	b := d.instance(id)
	if b == nil {
		return false, fmt.Errorf("stop %s: %w", id, container.ErrNotFound)
	}
	if d.recordExit(b) {
		return false, nil
	}

	killed = true
	if grace > 0 {
		killed, err = containerstop.Extended(ctx, containerstop.Container{
			PID: b.proc.PID, Signal: d.stopSignal(id), Send: b.signal,
			Processes: func() []int { return d.groups.processes(d.cgroup(id)) },
			AwaitExit: func(ctx context.Context) error { return d.awaitExit(ctx, b) },
			CannotHold: func(err error) {
				d.log.Warn("cannot delay the exit of a container's first process", "container", id, "err", err)
			},
		}, grace, extension)
	}
	if killed {
		err = d.stop(ctx, b, 0)
	}

	if err != nil && !errors.Is(err, container.ErrNotFound) {
		return false, fmt.Errorf("stop %s: %w", id, err)
	}
	return killed, nil
}
