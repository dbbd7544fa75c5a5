package runc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// List returns all containers, or those of the given Pods, as observed on disk and in the kernel.
func (d *Driver) List(ctx context.Context, pods ...string) ([]container.Status, error) {
	all := d.all(pods...)
	out := make([]container.Status, 0, len(all))
	for _, b := range all {
		d.recordExit(b)
		out = append(out, b.status())
	}
	slices.SortFunc(out, func(a, b container.Status) int {
		return cmp.Or(cmp.Compare(a.ID.Pod, b.ID.Pod), cmp.Compare(a.ID.Name, b.ID.Name), cmp.Compare(a.ID.Attempt, b.ID.Attempt))
	})
	return out, ctx.Err()
}

func (b *instance) status() container.Status {
	s := container.Status{ID: b.id, State: container.Running, PID: b.proc.PID, StartedAt: b.proc.Started, Stale: b.stale, Labels: b.labels}
	b.mu.Lock()
	s.Allocation = b.allocation
	b.mu.Unlock()
	if e := b.exitStatus(); e != nil {
		s.State = container.Exited
		s.PID = 0
		s.ExitCode = e.Code
		s.Signal = e.Signal
		s.OOMKilled = e.OOMKilled
		s.FinishedAt = e.Finished
		s.LeaseLost = e.LeaseLost
		s.Message = e.Message
	}
	return s
}

// Logs calls the function each for every line of the container's output, in order.
func (d *Driver) Logs(ctx context.Context, id container.ID, opt container.LogOptions, each func(container.LogLine) error) error {
	if d.instance(id) == nil {
		return fmt.Errorf("read logs of %s: %w", id, container.ErrNotFound)
	}
	read := shim.ReadOptions{Since: opt.Since, Tail: opt.Tail, Follow: opt.Follow, Exact: opt.Exact}
	err := d.shim.ReadLog(ctx, id.String(), read, func(l shim.Line) error {
		return each(container.LogLine{Time: l.Time, Stderr: l.Stream == shim.Stderr, Partial: l.Partial, Text: l.Text})
	})
	if errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
		return fmt.Errorf("the logs of container %s are no longer on the node's disk: %w", id.Name, container.ErrNotFound)
	}
	return err
}
