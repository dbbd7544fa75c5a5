package containerstop

import (
	"context"
	"maps"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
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

// A Container is a running container. Its runtime supplies the functions.
type Container struct {
	PID    int            // of the first process
	Signal syscall.Signal // the stop signal

	// Send signals the first process. It returns nil if that process has exited.
	Send      func(syscall.Signal) error
	Processes func() []int
	AwaitExit func(context.Context) error
	// CannotHold reports that an early exit of the first process will kill the others.
	CannotHold func(error)
}

// Extended asks a container to stop, and returns when it has exited or must be killed. If the first
// process does not handle the signal, or exits early, the signal goes to the descendants that handle it.
// Once any process has, the container gets up to extension beyond grace while it keeps writing.
func Extended(ctx context.Context, c Container, grace, extension time.Duration) (mustKill bool, _ error) {
	s := &extendedStop{Container: c, programs: map[int]*stoppingProgram{}}
	s.graceEnd = time.Now().Add(grace)
	s.limit = s.graceEnd.Add(extension)
	return s.run(ctx)
}

// An extendedStop is the state of one call of Extended.
type extendedStop struct {
	Container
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
	s.written = bytesWritten(s.Processes())

	waitCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	exited := make(chan error, 1)
	go func() { exited <- s.AwaitExit(waitCtx) }()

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

// observe updates lastWrite and the programs.
func (s *extendedStop) observe() {
	pids := s.Processes()
	written := bytesWritten(pids)
	if written != s.written || slices.ContainsFunc(pids, waitsForDisk) {
		s.lastWrite = time.Now()
	}
	s.written = written

	// The children of a program that has exited must already have their new parent in the tree.
	for pid, p := range s.programs {
		if Exited(uintptr(p.pidfd)) {
			unix.Close(p.pidfd)
			delete(s.programs, pid)
		}
	}
	for _, pid := range readProcessTree(pids).handlersBelow(s.PID, s.Signal) {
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

	isZombie := Exited(uintptr(pidfd))
	wasReused := !slices.Contains(s.Processes(), pid)
	if isZombie || wasReused {
		unix.Close(pidfd)
		return
	}
	s.programs[pid] = &stoppingProgram{pidfd: pidfd}
}

func (s *extendedStop) holdFirst() {
	s.held = true
	hold, err := holdExit(s.PID)
	if err != nil {
		s.CannotHold(err)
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
	case s.handledAt.IsZero() && readProcessState(s.PID).handles(s.Signal):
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
		s.stopResending, err = SendSignal(ctx, s.PID, s.Signal, s.Send)
	}
	return err
}

// signalPrograms signals each program once. It then has writeIdleTime to begin its save.
func (s *extendedStop) signalPrograms() {
	for _, p := range s.programs {
		if p.signaled {
			continue
		}
		_ = unix.PidfdSendSignal(p.pidfd, s.Signal, nil, 0) // otherwise it is killed, which is reported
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
