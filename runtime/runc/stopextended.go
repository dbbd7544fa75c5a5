package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

const (
	// writeIdleTime is how long after its last write a container counts as writing.
	writeIdleTime = 5 * time.Second
	// stopPollInterval is how often the processes of a stopping container are examined.
	stopPollInterval = 200 * time.Millisecond
	// suspendedFile exists in a container's directory while a stop has suspended its first process.
	suspendedFile = "suspended"
)

// StopExtended implements container.Driver.
func (d *Driver) StopExtended(ctx context.Context, id container.ID, grace, extension time.Duration) error {
	b := d.instance(id)
	if b == nil || grace <= 0 || d.recordExit(b) {
		return d.Stop(ctx, id, grace)
	}

	s := &extendedStop{driver: d, instance: b, signal: d.stopSignal(id)}
	err := s.wait(ctx, grace, extension)
	if err == nil {
		err = d.stop(ctx, b, 0)
	}
	s.close()

	if err != nil && !errors.Is(err, container.ErrNotFound) {
		return fmt.Errorf("stop %s: %w", id, err)
	}
	return nil
}

// An extendedStop is the state of one call of StopExtended.
type extendedStop struct {
	driver   *Driver
	instance *instance
	signal   syscall.Signal

	handled       bool       // a process with a handler has received the signal
	descendants   []*os.File // pidfds of those processes, unless it is the first one
	stopResending func()     // nil until the first process has been signaled

	written   int64 // see bytesWritten
	lastWrite time.Time
}

// wait returns when the container has exited, or must be killed.
func (s *extendedStop) wait(ctx context.Context, grace, extension time.Duration) error {
	end := time.Now().Add(grace)
	pids := s.processes()
	s.written = bytesWritten(pids)

	for {
		if err := s.deliver(ctx, pids); err != nil {
			return err
		}

		left := time.Until(end)
		if s.handled && s.isWriting(pids) { // a program that never saw the signal would not finish
			left += extension
		}
		if left <= 0 {
			return nil
		}

		pollCtx, cancel := context.WithTimeout(ctx, min(left, stopPollInterval))
		err := s.driver.awaitExit(pollCtx, s.instance)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
		pids = s.processes()
	}
}

func (s *extendedStop) processes() []int {
	return s.driver.groups.processes(s.driver.cgroup(s.instance.id))
}

func (s *extendedStop) isWriting(pids []int) bool {
	written := bytesWritten(pids)
	if written != s.written || slices.ContainsFunc(pids, waitsForDisk) {
		s.lastWrite = time.Now()
	}
	s.written = written
	return time.Since(s.lastWrite) < writeIdleTime
}

// deliver sends the signal to the processes that are due. The first process is the last one, because
// its exit kills all others.
func (s *extendedStop) deliver(ctx context.Context, pids []int) (err error) {
	if !s.handled { // a program that is starting installs its handler later
		first := readProcessState(s.instance.proc.PID)
		recipients := readProcessTree(pids).recipients(first, s.signal)
		s.handled = len(recipients) > 0
		if !slices.Contains(recipients, first.pid) {
			s.signalDescendants(recipients)
		}
	}
	if slices.ContainsFunc(s.descendants, isRunning) {
		return nil
	}

	s.driver.resumeFirst(s.instance)
	if s.stopResending == nil {
		s.stopResending, err = sendStopSignal(ctx, s.instance, s.signal)
	}
	return err
}

func (s *extendedStop) signalDescendants(pids []int) {
	if len(pids) > 1 { // a shell that runs "a & b" exits with b, although a may still be saving
		s.driver.suspendFirst(s.instance)
	}

	for _, pid := range pids {
		fd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue // it has exited
		}
		if !slices.Contains(s.processes(), pid) { // the PID was reused
			unix.Close(fd)
			continue
		}

		_ = unix.PidfdSendSignal(fd, s.signal, nil, 0) // otherwise it is killed after the grace period
		s.descendants = append(s.descendants, os.NewFile(uintptr(fd), "pidfd"))
	}
}

func (s *extendedStop) close() {
	s.driver.resumeFirst(s.instance)
	if s.stopResending != nil {
		s.stopResending()
	}
	for _, pidfd := range s.descendants {
		pidfd.Close()
	}
}

// suspendFirst suspends a container's first process until this driver or the next calls resumeFirst.
func (d *Driver) suspendFirst(b *instance) {
	err := os.WriteFile(filepath.Join(d.containerDir(b.id), suspendedFile), nil, 0o600)
	if err == nil {
		err = b.signal(syscall.SIGSTOP)
	}
	if err != nil {
		d.log.Warn("failed to suspend the first process of a container", "container", b.id, "err", err)
	}
}

// resumeFirst ends the effect of suspendFirst, if any.
func (d *Driver) resumeFirst(b *instance) {
	marker := filepath.Join(d.containerDir(b.id), suspendedFile)
	if _, err := os.Stat(marker); err != nil {
		return
	}

	err := b.signal(syscall.SIGCONT)
	if err == nil {
		err = os.Remove(marker)
	}
	if err != nil {
		d.log.Warn("failed to resume the first process of a container", "container", b.id, "err", err)
	}
}
