package power

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"runtime"
	"slices"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Workload describes a program to run. The program acknowledges completed work by writing to the
// pipe at descriptor 3.
type Workload struct {
	Args []string // the program and its arguments
	Env  []string
	Root string // an empty directory; changes outside it are ignored

	// OnSync, if not nil, is called before and after each sync under Root with the state that a
	// power loss would leave. The program is paused during the call. The Crash is valid only until
	// OnSync returns.
	OnSync func(*Crash)
	// Skip, if not nil, reports whether to ignore a sync of the given path, relative to Root, as if
	// the program had omitted it.
	Skip func(path string) bool
}

// Crash is the state at the moment of a power loss.
type Crash struct {
	Disk   *Disk
	Output string // written to descriptor 3 so far
	At     string // describes the sync; empty if the program had exited
	Cut    int    // number of this crash point, starting at 1
}

// Run runs a program and returns the state after it exits. It fails if the program fails or makes a
// call that is not modeled. The program's output between two syncs must fit in the pipe's buffer.
func Run(workload Workload) (*Crash, error) {
	out, in, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("create pipe: %w", err)
	}
	defer out.Close()
	t := &tracer{workload: workload, disk: &Disk{root: newDir()}, calls: make(map[int]*call), pipe: out}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // ptrace needs a fixed thread, which exits with the goroutine
		err := t.run(in)
		done <- errors.Join(err, in.Close())
	}()
	if err := <-done; err != nil {
		return nil, err
	}
	rest, err := io.ReadAll(out)
	if err != nil {
		return nil, fmt.Errorf("read the program's output: %w", err)
	}
	return &Crash{Disk: t.disk, Output: string(append(t.output, rest...)), Cut: t.cuts + 1}, nil
}

// tracer traces one process and its threads.
type tracer struct {
	workload Workload
	disk     *Disk
	calls    map[int]*call // current call by thread; nil if there is none
	syncs    int
	cuts     int
	pipe     *os.File
	output   []byte
}

func (t *tracer) run(pipe *os.File) error {
	p, err := os.StartProcess(t.workload.Args[0], t.workload.Args, &os.ProcAttr{
		Env: t.workload.Env, Files: []*os.File{nil, os.Stderr, os.Stderr, pipe},
		Sys: &syscall.SysProcAttr{Ptrace: true, Pdeathsig: syscall.SIGKILL},
	})
	if err != nil {
		return fmt.Errorf("start: %w", err)
	}
	pid := p.Pid
	defer p.Release() //nolint:errcheck // reaped below
	var status unix.WaitStatus
	if _, err := unix.Wait4(pid, &status, unix.WALL|unix.WNOTHREAD, nil); err != nil || !status.Stopped() {
		return fmt.Errorf("wait for the program to start: %v, %w", status, err)
	}
	const options = unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE | unix.PTRACE_O_EXITKILL
	if err := errors.Join(unix.PtraceSetOptions(pid, options), unix.PtraceSyscall(pid, 0)); err != nil {
		return errors.Join(fmt.Errorf("trace: %w", err), p.Kill())
	}
	t.calls[pid] = nil
	return t.follow(pid)
}

// follow traces the process until it exits.
func (t *tracer) follow(pid int) error {
	var failed error
	dead := false
	kill := func() {
		dead = true
		failed = errors.Join(failed, ignore(unix.Kill(pid, unix.SIGKILL), unix.ESRCH))
	}
	for {
		var status unix.WaitStatus
		tid, err := unix.Wait4(-1, &status, unix.WALL|unix.WNOTHREAD, nil)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return errors.Join(failed, fmt.Errorf("wait: %w", err))
		case !status.Stopped():
			if tid != pid {
				continue
			}
			if !dead && status.ExitStatus() != 0 {
				failed = fmt.Errorf("program exited with status %d, signal %v", status.ExitStatus(), status.Signal())
			}
			return failed
		case dead:
			continue
		}
		pass, err := t.stopped(pid, tid, status)
		if err != nil && !errors.Is(err, unix.ESRCH) {
			failed = err
		}
		if failed != nil {
			kill()
			continue
		}
		failed = ignore(unix.PtraceSyscall(tid, pass), unix.ESRCH)
	}
}

// stopped handles a stopped thread and returns the signal to deliver to it.
func (t *tracer) stopped(pid, tid int, status unix.WaitStatus) (pass int, err error) {
	_, known := t.calls[tid]
	if !known {
		t.calls[tid] = nil
	}
	switch signal := status.StopSignal(); {
	case signal == unix.SIGTRAP|0x80:
		return 0, t.syscall(pid, tid)
	case signal == unix.SIGTRAP, signal == unix.SIGSTOP && !known: // a clone event, or a new thread's first stop
		return 0, nil
	default:
		return int(signal), nil
	}
}

// syscallInfo mirrors the kernel's struct ptrace_syscall_info.
type syscallInfo struct {
	op     uint8
	_      [3]uint8
	_      uint32 // architecture
	_, _   uint64 // instruction and stack pointers
	number uint64 // the return value at syscall exit
	args   [6]uint64
	_      [4]uint64
}

func (t *tracer) syscall(pid, tid int) error {
	var info syscallInfo
	_, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_GET_SYSCALL_INFO, uintptr(tid),
		unsafe.Sizeof(info), uintptr(unsafe.Pointer(&info)), 0, 0)
	if errno != 0 {
		return errno
	}
	if info.op == 1 { // syscall entry
		c, err := t.decodeCall(pid, info.number, info.args)
		t.calls[tid] = c
		if err != nil || c == nil || !c.sync {
			return err
		}
		t.syncs++
		c.nth = t.syncs
		return t.crashPoint("before", c)
	}
	c := t.calls[tid]
	t.calls[tid] = nil
	result := int64(info.number)
	if c == nil || result < 0 {
		return nil
	}
	if err := c.done(result); err != nil || !c.sync {
		return err
	}
	return t.crashPoint("after", c)
}

// crashPoint reports the state that a power loss would leave right now.
func (t *tracer) crashPoint(when string, c *call) error {
	t.cuts++
	if t.workload.OnSync == nil {
		return nil
	}
	pending, err := unix.IoctlGetInt(int(t.pipe.Fd()), unix.TIOCINQ)
	if err != nil {
		return fmt.Errorf("get the size of pending output: %w", err)
	}
	more := make([]byte, pending)
	if _, err := io.ReadFull(t.pipe, more); err != nil {
		return fmt.Errorf("read the program's output: %w", err)
	}
	t.output = append(t.output, more...)
	t.workload.OnSync(&Crash{Disk: t.disk, Output: string(t.output), At: fmt.Sprintf("%s sync %d, of %s", when, c.nth, c.path), Cut: t.cuts})
	return nil
}

func ignore(err, target error) error {
	if errors.Is(err, target) {
		return nil
	}
	return err
}

func sorted(names map[string]*node) []string { return slices.Sorted(maps.Keys(names)) }
