package containerstop

import (
	"errors"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// An exitHold delays the exit of a container's first process, which would kill all others. It uses
// ptrace, so the kernel ends it if the agent dies.
type exitHold struct {
	exiting  chan struct{} // closed when the process has begun to exit, and runs no more code
	released chan struct{}
}

// holdExit traces a process until it exits.
func holdExit(pid int) (*exitHold, error) {
	h := &exitHold{exiting: make(chan struct{}), released: make(chan struct{})}
	attached := make(chan error)
	go func() {
		runtime.LockOSThread() // the tracer is a thread
		defer runtime.UnlockOSThread()

		err := ptrace(unix.PTRACE_SEIZE, pid, unix.PTRACE_O_TRACEEXIT)
		attached <- err
		if err == nil {
			h.trace(pid)
		}
	}()
	return h, <-attached
}

// trace passes on the process's signals until it exits. A request fails only if the process was killed,
// which the next wait reports.
func (h *exitHold) trace(pid int) {
	for {
		var status unix.WaitStatus
		_, err := unix.Wait4(pid, &status, unix.WALL, nil)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || !status.Stopped() {
			return
		}

		switch event := int(status >> 16); {
		case event == unix.PTRACE_EVENT_EXIT:
			if !h.isExiting() {
				close(h.exiting)
			}
			<-h.released
			if ptrace(unix.PTRACE_DETACH, pid, 0) == nil {
				return
			}
		case event != unix.PTRACE_EVENT_STOP:
			_ = ptrace(unix.PTRACE_CONT, pid, int(status.StopSignal()))
		case status.StopSignal() == unix.SIGTRAP: // SIGCONT has arrived
			_ = ptrace(unix.PTRACE_CONT, pid, 0)
		default: // it stays suspended
			_ = ptrace(unix.PTRACE_LISTEN, pid, 0)
		}
	}
}

func (h *exitHold) isExiting() bool {
	select {
	case <-h.exiting:
		return true
	default:
		return false
	}
}

// release lets the process exit. It must be called once.
func (h *exitHold) release() { close(h.released) }

func ptrace(request, pid, data int) error {
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, uintptr(request), uintptr(pid), 0, uintptr(data), 0, 0)
	if errno != 0 {
		return os.NewSyscallError("ptrace", errno)
	}
	return nil
}
