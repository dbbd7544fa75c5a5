package runc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

const (
	// writeIdleTime is how long after its last write a container counts as writing.
	writeIdleTime = 5 * time.Second
	// leftoverDelay is how long the programs that a first process leaves behind must be idle before they
	// get the signal. It may have passed the signal on, and many programs abort on a second one.
	leftoverDelay = time.Second
	// stopPollInterval is how often the processes of a stopping container are examined.
	stopPollInterval = 200 * time.Millisecond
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
		s := &extendedStop{driver: d, instance: b, signal: d.stopSignal(id), programs: map[int]*stoppingProgram{}}
		s.graceEnd = time.Now().Add(grace)
		s.limit = s.graceEnd.Add(extension)
		killed, err = s.run(ctx)
	}
	if killed {
		err = d.stop(ctx, b, 0)
	}

	if err != nil && !errors.Is(err, container.ErrNotFound) {
		return false, fmt.Errorf("stop %s: %w", id, err)
	}
	return killed, nil
}

// An extendedStop is the state of one call of StopExtended.
type extendedStop struct {
	driver   *Driver
	instance *instance
	signal   syscall.Signal
	graceEnd time.Time
	limit    time.Time // the end of the extension

	// programs has the running descendants of the first process that handle the signal, by PID.
	programs map[int]*stoppingProgram
	hold     *exitHold // nil until there is a program, and after the release
	held     bool      // the hold was requested

	handledAt     time.Time // when a process with a handler last got the signal
	stopResending func()    // nil until the first process has been signaled
	repeated      bool      // the programs got the signal after the grace period

	written   int64 // see bytesWritten
	lastWrite time.Time
}

type stoppingProgram struct {
	pidfd    int
	signaled bool
}

// run returns when the container has exited, or must be killed.
func (s *extendedStop) run(ctx context.Context) (mustKill bool, err error) {
	defer s.close()
	s.written = bytesWritten(s.processes())

	waitCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	exited := make(chan error, 1)
	go func() { exited <- s.driver.awaitExit(waitCtx, s.instance) }()

	for {
		firstExits := s.hold != nil && s.hold.isExiting()
		s.observe()
		if err := s.deliver(ctx, firstExits); err != nil {
			return false, err
		}

		if firstExits && len(s.programs) == 0 {
			s.releaseFirst()
			s.lastWrite = time.Now() // the exit must not count as a timeout
		}
		left := time.Until(s.deadline())
		if left <= 0 {
			return true, nil
		}

		var exiting <-chan struct{}
		if s.hold != nil && !firstExits {
			exiting = s.hold.exiting
		}
		select {
		case err := <-exited:
			return false, err
		case <-exiting:
		case <-time.After(min(left, stopPollInterval)):
		}
	}
}

// deadline returns the time of the kill, as of now. A program that never saw the signal would not finish,
// whatever it writes.
func (s *extendedStop) deadline() time.Time {
	if !s.handledAt.IsZero() && time.Since(s.lastWrite) < writeIdleTime {
		return s.limit
	}
	return s.graceEnd
}

func (s *extendedStop) processes() []int {
	return s.driver.groups.processes(s.driver.cgroup(s.instance.id))
}

// observe updates lastWrite and the programs.
func (s *extendedStop) observe() {
	pids := s.processes()
	written := bytesWritten(pids)
	if written != s.written || slices.ContainsFunc(pids, waitsForDisk) {
		s.lastWrite = time.Now()
	}
	s.written = written

	// The children of a program that has exited must already have their new parent in the tree.
	for pid, p := range s.programs {
		if pidfdExited(uintptr(p.pidfd)) {
			unix.Close(p.pidfd)
			delete(s.programs, pid)
		}
	}
	for _, pid := range readProcessTree(pids).handlersBelow(s.instance.proc.PID, s.signal) {
		s.addProgram(pid)
	}

	if len(s.programs) > 0 && !s.held {
		s.holdFirst()
	}
}

func (s *extendedStop) addProgram(pid int) {
	if s.programs[pid] != nil {
		return
	}
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return // it has exited
	}

	if !slices.Contains(s.processes(), pid) { // the PID was reused
		unix.Close(pidfd)
		return
	}
	s.programs[pid] = &stoppingProgram{pidfd: pidfd}
}

func (s *extendedStop) holdFirst() {
	s.held = true
	hold, err := holdExit(s.instance.proc.PID)
	if err != nil {
		s.driver.log.Warn("cannot delay the exit of a container's first process", "container", s.instance.id, "err", err)
		return
	}
	s.hold = hold
}

func (s *extendedStop) releaseFirst() {
	if s.hold != nil {
		s.hold.release()
		s.hold = nil
	}
}

// deliver sends the signal to the processes that are due.
func (s *extendedStop) deliver(ctx context.Context, firstExits bool) (err error) {
	switch {
	case firstExits:
		idle := min(time.Since(s.lastWrite), time.Since(s.handledAt))
		if idle >= leftoverDelay || time.Now().After(s.graceEnd) {
			s.signalPrograms()
		}
		return nil
	case s.handledAt.IsZero() && readProcessState(s.instance.proc.PID).handles(s.signal):
		s.handledAt = time.Now()
	case s.handledAt.IsZero():
		s.signalPrograms()
	case !s.repeated && time.Now().After(s.deadline()): // a shell runs its trap only after its command
		s.repeated = true
		s.signalPrograms()
	}

	// Unless it is PID 1, a first process without a handler dies of the signal, and so it is the last.
	saving := slices.ContainsFunc(slices.Collect(maps.Values(s.programs)), func(p *stoppingProgram) bool { return p.signaled })
	if s.stopResending == nil && !saving {
		s.stopResending, err = sendStopSignal(ctx, s.instance, s.signal)
	}
	return err
}

// signalPrograms signals each program once. It then has writeIdleTime to begin its save.
func (s *extendedStop) signalPrograms() {
	for _, p := range s.programs {
		if p.signaled {
			continue
		}
		_ = unix.PidfdSendSignal(p.pidfd, s.signal, nil, 0) // otherwise it is killed, which is reported
		p.signaled = true
		s.handledAt = time.Now()
		s.lastWrite = s.handledAt
	}
}

func (s *extendedStop) close() {
	s.releaseFirst()
	if s.stopResending != nil {
		s.stopResending()
	}
	for _, p := range s.programs {
		unix.Close(p.pidfd)
	}
}
