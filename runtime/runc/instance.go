package runc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/docker/containerstop"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// An instance is a container that has been started. It mirrors the container's directory on disk
// and also holds its open descriptors.
type instance struct {
	id     container.ID
	labels map[string]string
	proc   process
	stale  bool // its sandbox no longer exists

	joinedPIDs bool // it is in the PID namespace of another container

	mu         sync.Mutex
	allocation container.Allocation
	exit       *exit    // set once the container has exited
	pidfd      *os.File // open while the container runs; the kernel keeps the exit status for pidfd holders
	meter      *meter
}

func (b *instance) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pidfd != nil {
		_ = b.pidfd.Close()
		b.pidfd = nil
	}
	b.meter.close()
	b.meter = nil
}

// exitStatus returns how the container exited, or nil if it has not.
func (b *instance) exitStatus() *exit {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.exit
}

// openPidfd opens a pidfd for exactly this process, or returns shim.ErrNoProcess.
func openPidfd(p shim.Process) (*os.File, error) {
	// Check before opening too: if a thread has reused the PID, pidfd_open fails with EINVAL.
	if _, err := p.Stat(); err != nil {
		return nil, err
	}
	fd, err := unix.PidfdOpen(p.PID, unix.PIDFD_NONBLOCK)
	if errors.Is(err, unix.ESRCH) {
		return nil, shim.ErrNoProcess
	}
	if err != nil {
		return nil, os.NewSyscallError("pidfd_open", err)
	}
	f := os.NewFile(uintptr(fd), "pidfd")
	if _, err := p.Stat(); err != nil { // the PID was reused
		_ = f.Close()
		return nil, err
	}
	return f, nil
}

// duplicate returns a copy of the pidfd, so that several callers can wait concurrently.
func (b *instance) duplicate() (*os.File, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pidfd == nil {
		return nil, shim.ErrNoProcess
	}
	return duplicate(b.pidfd)
}

func duplicate(f *os.File) (*os.File, error) {
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	if e := raw.Control(func(old uintptr) { fd, err = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 3) }); e != nil || err != nil {
		return nil, errors.Join(e, err)
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

// awaitPidfd waits until a process has exited. The process need not have been reaped.
func awaitPidfd(ctx context.Context, f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = f.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	err = raw.Read(containerstop.Exited)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// isRunning reports whether a pidfd's process is known to be running.
func isRunning(f *os.File) bool {
	raw, err := f.SyscallConn()
	if err != nil {
		return false
	}
	exited := true
	err = raw.Control(func(fd uintptr) { exited = containerstop.Exited(fd) })
	return err == nil && !exited
}

// signal sends sig to the container's init process.
func (b *instance) signal(sig syscall.Signal) error {
	f, err := b.duplicate()
	if err != nil {
		return nil // already exited
	}
	defer f.Close()
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	if err := raw.Control(func(fd uintptr) { sendErr = unix.PidfdSendSignal(int(fd), sig, nil, 0) }); err != nil {
		return err
	}
	if errors.Is(sendErr, unix.ESRCH) {
		return nil
	}
	return sendErr
}

// awaitExit waits until a container has exited and its exit status is known.
func (d *Driver) awaitExit(ctx context.Context, b *instance) error {
	if b.exitStatus() != nil {
		return nil
	}
	f, err := b.duplicate()
	if err == nil {
		err = awaitPidfd(ctx, f)
		_ = f.Close()
	}
	if err != nil && !errors.Is(err, shim.ErrNoProcess) {
		return err
	}
	// The shim reaps within milliseconds. Without a shim, the delay depends on the host's init.
	for wait := time.Millisecond; ; wait = min(2*wait, 50*time.Millisecond) {
		if d.instance(b.id) != b {
			return fmt.Errorf("container %s was removed: %w", b.id, container.ErrNotFound)
		}
		if d.recordExit(b) {
			return nil
		}
		if err := sleep(ctx, wait); err != nil {
			return err
		}
	}
}

func sleep(ctx context.Context, wait time.Duration) error {
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

// recordExit stores a container's exit status if the status has become available. It reports
// whether the status is known.
func (d *Driver) recordExit(b *instance) (known bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.exit != nil {
		return true
	}
	e := d.findExit(b)
	if e == nil {
		return false
	}
	// Read the cgroup now: finish removes it.
	if e.Code != 0 && d.groups.oomKills(d.cgroup(b.id)) > 0 {
		e.OOMKilled = true
	}
	e.Message = d.message(b.id)
	e.LeaseLost = !e.OOMKilled && d.leaseLost(b.id.Pod, e)
	path := filepath.Join(d.containerDir(b.id), exitFile)
	write := atomicfile.Write
	if b.stale && e.Code == -1 {
		// The container died with its host. If the record is lost, the next driver finds the same.
		write = atomicfile.WriteUnsynced
	}
	writeErr := writeJSON(path, e, write)
	b.exit = e
	if b.pidfd != nil {
		_ = b.pidfd.Close()
		b.pidfd = nil
	}
	b.meter.close()
	b.meter = nil
	switch {
	case writeErr != nil:
		// Probably a full disk. Keep the shim's exit file, so that the next driver can read it.
		d.log.Warn("failed to record container exit status", "container", b.id, "err", writeErr)
	default:
		if err := d.shim.RemoveExit(b.proc.PID, b.proc.Start); err != nil {
			d.log.Warn("failed to remove exit file", "container", b.id, "err", err)
		}
	}
	d.notify(b.id.Pod)
	return true
}

// findExit returns a container's exit status, or nil if the container is running or has not been
// reaped. The shim writes the exit file before it reaps a process. A process that has disappeared
// without an exit file was therefore not the shim's child.
func (d *Driver) findExit(b *instance) *exit {
	if b.pidfd != nil && isRunning(b.pidfd) {
		return nil
	}
	if e, err := d.shim.ReadExit(b.proc.PID, b.proc.Start); err == nil {
		return exitFrom(e)
	}
	if _, err := b.proc.key().Stat(); err == nil {
		return nil
	}
	e, err := d.shim.ReadExit(b.proc.PID, b.proc.Start)
	if err == nil {
		return exitFrom(e)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("failed to read exit file", "container", b.id, "err", err)
	}
	if b.pidfd != nil && !b.stale { // a stale container died with its host, not on its own
		if status, ok := exitInfo(b.pidfd); ok {
			return exitFrom(shim.Exit{Status: status, Time: time.Now()})
		}
	}
	return &exit{Code: -1, Finished: time.Now()}
}

func exitFrom(e shim.Exit) *exit {
	return &exit{Code: e.Code(), Signal: e.Signal(), Finished: e.Time}
}

// exitInfo asks the kernel for a process's exit status. Since Linux 6.15, the status is available
// to every pidfd holder once the process has been reaped.
func exitInfo(f *os.File) (syscall.WaitStatus, bool) {
	raw, err := f.SyscallConn()
	if err != nil {
		return 0, false
	}
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	if e := raw.Control(func(fd uintptr) { err = unix.IoctlPidfdInfo(int(fd), &info) }); e != nil || err != nil {
		return 0, false
	}
	if info.Mask&unix.PIDFD_INFO_EXIT == 0 {
		return 0, false
	}
	return syscall.WaitStatus(info.Exit_code), true
}

// sweepExits removes exit files older than age that belong to no container.
func (d *Driver) sweepExits(age time.Duration) {
	exits, err := d.shim.ListExits()
	if err != nil {
		return
	}
	containerPIDs := map[int]bool{}
	for _, b := range d.all() {
		containerPIDs[b.proc.PID] = true
	}
	for _, e := range exits {
		if !containerPIDs[e.PID] && time.Since(e.Time) >= age {
			_ = d.shim.RemoveExit(e.PID, e.Start)
		}
	}
}
