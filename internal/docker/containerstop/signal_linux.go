package containerstop

import (
	"cmp"
	"context"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The kernel discards a signal to the first process of a PID namespace unless that process handles
// the signal. A container that is stopped while it is starting would therefore miss its stop signal
// and keep running for its whole grace period. Repeating the signal unconditionally is not an
// option, because many programs abort their graceful shutdown on a second signal.

// signalPollInterval is how often a process is checked for a new signal handler.
const signalPollInterval = 100 * time.Millisecond

// A disposition is how a process would receive a signal.
type disposition int

const (
	// signalUnknown means that the process is running and has no handler. The process may have just
	// been woken from sigtimedwait.
	signalUnknown disposition = iota
	signalDiscarded
	// signalAwaited means that the signal is blocked or awaited with sigtimedwait, as init programs
	// do. Shells also block signals briefly while they fork.
	signalAwaited
	signalCaught
)

// ParseSignal parses "SIGQUIT", "QUIT", "quit", "3" or "RTMIN+3", as Docker does.
func ParseSignal(name string) syscall.Signal {
	name = strings.TrimPrefix(strings.ToUpper(name), "SIG")
	if n, err := strconv.Atoi(name); err == nil && n > 0 && n <= maxSignal {
		return syscall.Signal(n)
	}
	for base, first := range map[string]int{"RTMIN": realtimeMin, "RTMAX": maxSignal} {
		rest, ok := strings.CutPrefix(name, base)
		if !ok {
			continue
		}
		n, err := strconv.Atoi(cmp.Or(rest, "+0"))
		n += first
		if err == nil && n >= realtimeMin && n <= maxSignal {
			return syscall.Signal(n)
		}
	}
	if s := unix.SignalNum("SIG" + name); s != 0 {
		return s
	}
	return syscall.SIGTERM
}

// The range of real-time signals that the C library leaves to applications.
const (
	realtimeMin = 34
	maxSignal   = 64
)

// SendSignal sends sig to a container's first process. If the process has no handler yet, the
// signal is sent again when the process installs one. Resending stops when ctx is done or the
// returned function is called.
func SendSignal(ctx context.Context, pid int, sig syscall.Signal, send func(syscall.Signal) error) (stop func(), err error) {
	read := func() disposition { return readDisposition(pid, sig) }
	first := read()
	if err := send(sig); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		// If sending fails, the process is still killed at the end of its grace period.
		resendWhenHandled(ctx, first, read, func() { _ = send(sig) })
	}()
	return func() { cancel(); <-done }, nil
}

// resendWhenHandled calls send each time a process that may have discarded the signal becomes able
// to receive it. last is the disposition at the time of the first signal.
func resendWhenHandled(ctx context.Context, last disposition, read func() disposition, send func()) {
	for last != signalCaught {
		select {
		case <-ctx.Done():
			return
		case <-time.After(signalPollInterval):
		}

		current := read()
		if current == signalCaught && last != signalAwaited || current == signalAwaited && last == signalDiscarded {
			send()
		}
		if current != signalUnknown {
			last = current
		}
	}
}

func readDisposition(pid int, sig syscall.Signal) disposition {
	dir := "/proc/" + strconv.Itoa(pid)
	// Read the current system call both before and after the signal masks, because sigtimedwait
	// unblocks the signals that it waits for. If the two reads are equal, the process was asleep in
	// between.
	before, _ := os.ReadFile(dir + "/syscall")
	status, _ := os.ReadFile(dir + "/status")
	after, _ := os.ReadFile(dir + "/syscall")
	word, _, _ := strings.Cut(string(after), " ")
	call, err := strconv.Atoi(word)
	switch {
	case inMask(string(status), "SigCgt", sig):
		return signalCaught
	case inMask(string(status), "SigBlk", sig), call == unix.SYS_RT_SIGTIMEDWAIT && err == nil:
		return signalAwaited
	case err != nil || string(before) != string(after):
		return signalUnknown
	}
	return signalDiscarded
}

// inMask reports whether a signal mask in the text of /proc/PID/status contains sig.
func inMask(status, name string, sig syscall.Signal) bool {
	mask, err := strconv.ParseUint(statusField(status, name), 16, 64)
	return err == nil && mask>>(sig-1)&1 == 1
}
