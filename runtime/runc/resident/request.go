//go:build cgo

package main

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"time"
	"unsafe"

	"github.com/opencontainers/runc/libcontainer"
	"golang.org/x/sys/unix"
)

// A request is one runc command line with its descriptors.
type request struct {
	args  []string
	stdio [3]*os.File
	conn  *net.UnixConn // for the replies

	id, bundle, console, pidFile, process string // set by parse
}

func newRequest(args []string, rights []byte) (*request, error) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil || len(messages) != 1 {
		return nil, errors.Join(errors.New("request has no descriptors"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != requestFiles {
		return nil, errors.Join(fmt.Errorf("request has %d descriptors, want %d", len(fds), requestFiles), err)
	}
	r := &request{args: args}
	for i := range r.stdio {
		r.stdio[i] = os.NewFile(uintptr(fds[i]), "stdio")
	}
	r.conn, err = socket(fds[3])
	return r, err
}

// parse accepts the runc flags that the driver uses, and no others.
func (r *request) parse() error {
	flags := flag.NewFlagSet(r.args[0], flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&r.bundle, "bundle", "", "")
	flags.StringVar(&r.console, "console-socket", "", "")
	flags.StringVar(&r.pidFile, "pid-file", "", "")
	flags.StringVar(&r.process, "process", "", "")
	flags.Bool("detach", false, "") // every process is detached
	flags.Bool("tty", false, "")    // the process spec decides
	if err := flags.Parse(r.args[1:]); err != nil {
		return err
	}
	if flags.NArg() != 1 {
		return fmt.Errorf("want one container ID, got %q", flags.Args())
	}
	r.id = flags.Arg(0)
	return nil
}

// handle runs a request and sends its replies.
func (s *server) handle(r *request) {
	defer func() { _ = r.conn.Close() }()
	p, err := s.dispatchOnOwnThread(r)
	if err != nil {
		fmt.Fprintln(r.stdio[2], err) // as runc does
	}
	for _, f := range r.stdio {
		_ = f.Close()
	}
	if err != nil {
		_, _ = r.conn.Write([]byte("-" + err.Error()))
		return
	}
	if _, err = r.conn.Write([]byte("+")); err == nil {
		err = r.reportExit(p)
	}
	// The client has abandoned the request. Kill an exec command, but leave a container running for
	// the next agent to adopt.
	if err != nil && r.args[0] == "exec" {
		kill(p)
	}
}

// dispatchOnOwnThread is like dispatch, but reaps the processes that a failed start leaves behind.
// libcontainer starts a process in three stages, all of which are children of the calling thread.
// If a stage fails, libcontainer reaps only the first, because runc would exit anyway. The last
// stage is in the container's PID namespace, and its zombie would keep the container from exiting.
//
// The thread exits afterward, and another thread inherits the started process. A thread that runs a
// request therefore has no children other than that request's.
func (s *server) dispatchOnOwnThread(r *request) (p *libcontainer.Process, err error) {
	done := make(chan struct{})
	go func() {
		runtime.LockOSThread() // never unlocked
		p, err = s.dispatch(r)
		failed := err != nil
		close(done)
		for failed {
			if _, err := unix.Wait4(-1, nil, unix.WALL|unix.WNOTHREAD, nil); err != nil && !errors.Is(err, unix.EINTR) {
				return // no children are left
			}
		}
	}()
	<-done
	return p, err
}

// dispatch starts the requested process. A panic fails only this request.
func (s *server) dispatch(r *request) (p *libcontainer.Process, err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	if err := r.parse(); err != nil {
		return nil, err
	}
	// The driver parses error messages, so these prefixes must match the prefixes that runc uses.
	switch command := r.args[0]; command {
	case "run":
		if p, err = s.run(r); err != nil {
			err = fmt.Errorf("runc run failed: %w", err)
		}
	case "exec":
		if p, err = s.exec(r); err != nil {
			err = fmt.Errorf("exec failed: %w", err)
		}
	default:
		err = fmt.Errorf("unsupported command %q", command)
	}
	return p, err
}

// reportExit waits for p to exit, sends its status, and reaps it when the client acknowledges.
func (r *request) reportExit(p *libcontainer.Process) error {
	pid, err := p.Pid()
	if err != nil {
		return err
	}
	status, err := waitNoReap(pid)
	if err != nil {
		return err
	}
	if _, err := r.conn.Write(fmt.Appendf(nil, "=%d %d %d", pid, status, time.Now().UnixNano())); err != nil {
		return err
	}
	if _, err := r.conn.Read(make([]byte, 1)); err != nil {
		return err
	}
	_, _ = p.Wait() // its error is the exit status
	return nil
}

// kill kills and reaps p, unless p has not started or has already been reaped.
func kill(p *libcontainer.Process) {
	_ = p.Signal(unix.SIGKILL)
	_, _ = p.Wait()
}

// waitNoReap waits for a child to exit, and leaves it a zombie.
func waitNoReap(pid int) (unix.WaitStatus, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return 0, os.NewSyscallError("pidfd_open", err)
	}
	f := os.NewFile(uintptr(fd), "pidfd") // uses the poller, not a thread per container
	defer f.Close()
	raw, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	err = raw.Read(func(fd uintptr) bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return n > 0 || err != nil && !errors.Is(err, unix.EINTR)
	})
	if err != nil {
		return 0, err
	}
	var info unix.Siginfo
	if err := unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOWAIT, nil); err != nil {
		return 0, os.NewSyscallError("waitid", err)
	}
	// Package unix does not expose si_status. This is its offset on 64-bit architectures.
	const statusOffset = 24
	value := binary.NativeEndian.Uint32((*[unsafe.Sizeof(info)]byte)(unsafe.Pointer(&info))[statusOffset:])
	switch info.Code {
	case 1: // CLD_EXITED
		return unix.WaitStatus(value << 8), nil
	case 3: // CLD_DUMPED
		return unix.WaitStatus(value | 0x80), nil
	default:
		return unix.WaitStatus(value), nil
	}
}
