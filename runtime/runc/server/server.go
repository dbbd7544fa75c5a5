// Package server is the client of the resident process. The resident process starts containers and
// exec commands, so that runc does not have to be started for each one. The command
// runtime/runc/resident documents the protocol.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/shim"
)

// Config configures a Client.
type Config struct {
	Program string // path of the resident program; empty disables it
	Root    string // runc's state directory
	Shim    shim.Dir
	Logger  *slog.Logger
	Step    func(string) // called at each step of [Call.AwaitExit], so that tests can inject failures
}

// A Client manages at most one resident process. It starts the process on demand and stops it after
// an idle timeout.
//
// The processes that the resident process starts are its children. Like the shim's children, they
// remain zombies until their exit status has been recorded. If the resident process exits, they are
// reparented to the shim.
type Client struct {
	cfg Config
	log *slog.Logger

	mu        sync.Mutex
	current   *process  // nil if none is running
	notBefore time.Time // do not start a process before this time
}

// New returns a Client. It does not start a process yet.
func New(cfg Config) *Client { return &Client{cfg: cfg, log: cfg.Logger} }

// A process is a running instance of the resident program.
type process struct {
	requests  *net.UnixConn
	handle    *os.Process
	calls     int         // calls in progress
	idleTimer *time.Timer // stops the process when it is idle
}

const (
	idleTimeout  = 5 * time.Minute         // stops an idle process
	retryAfter   = time.Minute             // backoff after a process has failed
	abortTimeout = 2500 * time.Millisecond // how long to keep trying to abort a canceled call
	maxReply     = 8 << 10                 // longer error messages are truncated
	maxExitReply = 64                      // size of the buffer for an exit reply; each container has one
	maxStderr    = 4 << 10                 // stderr kept from a process that crashes
)

// ErrUnavailable indicates that no resident process is available. The request was not sent.
var ErrUnavailable = errors.New("no resident runc process is available")

// ErrExited indicates that the resident process exited during a request. The outcome of the request
// is unknown.
var ErrExited = errors.New("runc exited before completing the request")

// Call sends a request with the arguments of a runc command. It returns ErrUnavailable if there is
// no resident process.
func (c *Client) Call(stdio [3]*os.File, args []string) (*Call, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Program == "" || time.Now().Before(c.notBefore) {
		return nil, ErrUnavailable
	}
	if c.current == nil {
		if err := c.start(); err != nil {
			c.log.Warn("failed to start resident runc; temporarily using one runc per container", "err", err)
			c.notBefore = time.Now().Add(retryAfter)
			return nil, ErrUnavailable
		}
	}
	local, remote, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer remote.Close()
	var fds []int
	for _, f := range append(stdio[:], remote) {
		if f == nil {
			if f, err = os.OpenFile(os.DevNull, os.O_RDWR, 0); err != nil {
				return nil, errors.Join(err, local.Close())
			}
			defer f.Close()
		}
		fds = append(fds, int(f.Fd()))
	}
	_, _, err = c.current.requests.WriteMsgUnix([]byte(strings.Join(args, "\x00")), unix.UnixRights(fds...), nil)
	runtime.KeepAlive(stdio)
	if err != nil {
		return nil, errors.Join(ErrUnavailable, err, local.Close()) // the process has just exited
	}
	c.current.calls++
	c.current.idleTimer.Stop()
	return &Call{client: c, process: c.current, conn: local, isExec: args[0] == "exec"}, nil
}

// socketPair returns both ends of a socket that preserves message boundaries.
func socketPair() (*net.UnixConn, *os.File, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	local, remote := os.NewFile(uintptr(fds[0]), "server"), os.NewFile(uintptr(fds[1]), "server")
	defer local.Close()
	conn, err := net.FileConn(local)
	if err != nil {
		return nil, nil, errors.Join(err, remote.Close())
	}
	return conn.(*net.UnixConn), remote, nil
}

// start starts a resident process. The caller must hold mu.
func (c *Client) start() error {
	requests, remote, err := socketPair()
	if err != nil {
		return err
	}
	defer remote.Close()
	cmd := exec.Command(c.cfg.Program, "--root", c.cfg.Root, "serve")
	ConfigureCommand(cmd)
	cmd.ExtraFiles = []*os.File{remote}
	stderr := &prefixBuffer{}
	cmd.Stderr = stderr
	started := make(chan error)
	proc := &process{requests: requests}
	go func() {
		defer HoldThread()()
		err := cmd.Start()
		started <- err
		if err == nil {
			c.handleExit(proc, cmd.Wait(), stderr)
		}
	}()
	if err := <-started; err != nil {
		return errors.Join(err, requests.Close())
	}
	proc.handle = cmd.Process
	proc.idleTimer = time.AfterFunc(idleTimeout, func() { c.dismiss(proc) })
	c.current = proc
	return nil
}

// Ensure returns the PID of the resident process. It starts one if necessary, ignoring any backoff.
func (c *Client) Ensure() (pid int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.notBefore = time.Time{}
	if c.current == nil {
		if err := c.start(); err != nil {
			return 0, err
		}
	}
	return c.current.handle.Pid, nil
}

// Calls returns the number of calls in progress.
func (c *Client) Calls() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		return 0
	}
	return c.current.calls
}

// DismissIdle stops the resident process unless it has calls in progress.
func (c *Client) DismissIdle() {
	c.mu.Lock()
	proc := c.current
	c.mu.Unlock()
	if proc != nil {
		c.dismiss(proc)
	}
}

// SetStep replaces Config.Step. It is used by tests.
func (c *Client) SetStep(step func(string)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cfg.Step = step
}

// SetProgram replaces Config.Program. An empty path disables the resident process.
func (c *Client) SetProgram(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cfg.Program = path
}

// handleExit is called when a resident process exits. If the process was not asked to stop, it has
// crashed.
func (c *Client) handleExit(proc *process, err error, stderr *prefixBuffer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current != proc {
		return
	}
	c.log.Warn("resident runc exited; temporarily using one runc per container", "err", err, "said", string(stderr.text))
	c.stop()
	c.notBefore = time.Now().Add(retryAfter)
}

// stop closes the request socket, which makes the process exit. The caller must hold mu.
func (c *Client) stop() {
	c.current.idleTimer.Stop()
	_ = c.current.requests.Close()
	c.current = nil
}

// dismiss stops proc if it is still current and idle.
func (c *Client) dismiss(proc *process) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == proc && proc.calls == 0 {
		c.stop()
	}
}

// Close stops the resident process, if any, and interrupts its calls.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current != nil {
		c.stop()
	}
}

// A Call is a request that was sent to a resident process.
type Call struct {
	client  *Client
	process *process
	conn    *net.UnixConn
	isExec  bool // the request is an exec in a running container
}

// finish marks the call as answered. The process that the call started may still be running.
func (c *Call) finish() {
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	c.process.calls--
	if c.process.calls == 0 && c.client.current == c.process {
		c.process.idleTimer.Reset(idleTimeout)
	}
}

// Wait waits for the reply to the request. It may return a [RefusedError] or ErrExited. If ctx is
// done first, abort is called repeatedly to kill the process that is being started. If the call
// still does not end, it is abandoned. Abandoning a container start kills the resident process and
// fails all other calls in progress.
func (c *Call) Wait(ctx context.Context, abort func()) error {
	defer c.finish()
	replied := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() { AbortOnCancel(ctx, replied, abort, c.giveUp) })
	text, err := c.read(maxReply)
	close(replied)
	wg.Wait()
	switch {
	case err != nil:
		return errors.Join(ErrExited, ctx.Err())
	case text[0] == '+':
		return nil
	case ctx.Err() != nil: // the error was caused by abort
		return ctx.Err()
	}
	return &RefusedError{Text: text[1:]}
}

// giveUp abandons a call that abort could not end. For an exec, the delay may just be caused by a
// busy host, so giveUp only closes the connection. The resident process then kills the command.
func (c *Call) giveUp() {
	if c.isExec {
		_ = c.conn.Close()
		return
	}
	_ = c.process.handle.Kill()
}

// Close discards any further replies to the call.
func (c *Call) Close() error { return c.conn.Close() }

// A RefusedError is an error reported by the resident process.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return "runc: " + e.Text }

// AbortOnCancel interrupts an operation if ctx is done before done is closed. It calls abort
// repeatedly, because the process to kill may not exist yet, and calls giveUp after abortTimeout.
func AbortOnCancel(ctx context.Context, done <-chan struct{}, abort, giveUp func()) {
	select {
	case <-done:
		return
	case <-ctx.Done():
	}
	for start := time.Now(); time.Since(start) < abortTimeout; {
		abort()
		select {
		case <-done:
			return
		case <-time.After(5 * time.Millisecond):
		}
	}
	giveUp()
}

// read reads one reply of at most size bytes. A reply is never empty.
func (c *Call) read(size int) (string, error) {
	text := make([]byte, size)
	n, err := c.conn.Read(text)
	if err == nil && n == 0 {
		err = ErrExited
	}
	return string(text[:max(n, 0)]), err
}

// AwaitExit waits for the started process to exit, records its status with write, and then lets the
// resident process reap it. If the agent or the resident process dies first, the shim records the
// status and reaps the process.
func (c *Call) AwaitExit(write func(shim.Exit) error) (shim.Exit, error) {
	e := shim.Exit{}
	text, err := c.read(maxExitReply)
	if err != nil {
		return e, ErrExited
	}
	var (
		status uint32
		nanos  int64
	)
	if _, err := fmt.Sscanf(text, "=%d %d %d", &e.PID, &status, &nanos); err != nil {
		return e, fmt.Errorf("parse exit status: %w", err)
	}
	e.Time = time.Unix(0, nanos)
	e.Status = syscall.WaitStatus(status)
	c.client.cfg.Step("ended")
	if err := write(e); err != nil { // pidfd holders can still get the status from the kernel
		c.client.log.Error("failed to record exit status", "pid", e.PID, "err", err)
	}
	c.client.cfg.Step("written")
	_, _ = c.conn.Write([]byte{0}) // the resident process may have exited
	return e, nil
}

// RecordExit waits for a detached process to exit and writes its exit file in the shim's directory.
func (c *Call) RecordExit() {
	defer func() { _ = c.conn.Close() }()
	_, _ = c.AwaitExit(func(e shim.Exit) error {
		stat, err := shim.ReadStat(e.PID)
		if err != nil {
			return err
		}
		e.Start = stat.Start
		return c.client.cfg.Shim.WriteExit(e)
	})
}

// prefixBuffer keeps the first maxStderr bytes written to it.
type prefixBuffer struct{ text []byte }

func (w *prefixBuffer) Write(text []byte) (int, error) {
	w.text = append(w.text, text[:min(len(text), maxStderr-len(w.text))]...)
	return len(text), nil
}

// ConfigureCommand isolates a runc command from this process, so that containers inherit nothing
// from the agent.
func ConfigureCommand(cmd *exec.Cmd) {
	cmd.Args[0] = "runc"
	// runc passes GOMAXPROCS to the process that becomes the container. More threads would only add
	// overhead there.
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "GOMAXPROCS=1"}
	cmd.Dir = "/"
	// Kill runc when the agent dies, so that no unfinished operation keeps running without the next
	// agent's knowledge.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
