// Package server is the client of the resident process, which starts containers and processes in
// them without a new runc for each. The command runtime/runc/resident documents the protocol.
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

// Config is what a Client needs.
type Config struct {
	Program string // path of the resident program; empty: there is none
	Root    string // where runc keeps its state
	Shim    shim.Dir
	Logger  *slog.Logger
	Step    func(string) // told of each step of [Call.End]; tests fail there
}

// A Client has at most one resident process. It starts one when it is needed, and has it end
// when it had nothing to do for a while.
//
// What a resident process starts is its child, and stays a zombie until its end is written
// down, as the shim does. What it leaves when it ends is the shim's.
type Client struct {
	cfg Config
	log *slog.Logger

	mu     sync.Mutex
	now    *process  // nil: none runs
	barred time.Time // none is started before
}

// New returns a Client that has started nothing.
func New(cfg Config) *Client { return &Client{cfg: cfg, log: cfg.Logger} }

// A process is a running instance of the resident program.
type process struct {
	requests *net.UnixConn
	handle   *os.Process
	calls    int         // not answered yet
	rest     *time.Timer // lets it go
}

const (
	idleTimeout = 5 * time.Minute         // without work until a process is let go
	retryAfter  = time.Minute             // without one after one has failed
	abortFor    = 2500 * time.Millisecond // until a call that does not end is given up
	maxAnswer   = 8 << 10                 // the rest of a longer complaint is lost
	maxEnd      = 64                      // of how a process ended: so much waits for each container
	maxWords    = 4 << 10                 // of what a server says that breaks down
)

// ErrNone says that nothing was done, as no runc can be resident.
var ErrNone = errors.New("no runc stays")

// ErrEnded says that it is not known how far a request has come.
var ErrEnded = errors.New("runc ended before it was done")

// Call sends a request: the arguments that a runc of its own would have. It may fail with
// ErrNone.
func (c *Client) Call(stdio [3]*os.File, args []string) (*Call, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Program == "" || time.Now().Before(c.barred) {
		return nil, ErrNone
	}
	if c.now == nil {
		if err := c.start(); err != nil {
			c.log.Warn("for a while each container takes a runc of its own", "err", err)
			c.barred = time.Now().Add(retryAfter)
			return nil, ErrNone
		}
	}
	ours, theirs, err := pair()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	var fds []int
	for _, f := range append(stdio[:], theirs) {
		if f == nil {
			if f, err = os.OpenFile(os.DevNull, os.O_RDWR, 0); err != nil {
				return nil, errors.Join(err, ours.Close())
			}
			defer f.Close()
		}
		fds = append(fds, int(f.Fd())) //nolint:gosec // small
	}
	_, _, err = c.now.requests.WriteMsgUnix([]byte(strings.Join(args, "\x00")), unix.UnixRights(fds...), nil)
	runtime.KeepAlive(stdio)
	if err != nil {
		return nil, errors.Join(ErrNone, err, ours.Close()) // it has just ended
	}
	c.now.calls++
	c.now.rest.Stop()
	return &Call{client: c, process: c.now, conn: ours, inside: args[0] == "exec"}, nil
}

// pair makes a connection that keeps messages apart.
func pair() (*net.UnixConn, *os.File, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	ours, theirs := os.NewFile(uintptr(fds[0]), "server"), os.NewFile(uintptr(fds[1]), "server") //nolint:gosec // not negative
	defer ours.Close()
	conn, err := net.FileConn(ours)
	if err != nil {
		return nil, nil, errors.Join(err, theirs.Close())
	}
	return conn.(*net.UnixConn), theirs, nil //nolint:forcetypeassert // of that family
}

// start starts a server. The caller holds the lock.
func (c *Client) start() error {
	requests, theirs, err := pair()
	if err != nil {
		return err
	}
	defer theirs.Close()
	cmd := exec.Command(c.cfg.Program, "--root", c.cfg.Root, "serve") //nolint:gosec // our own
	Inherit(cmd)
	cmd.ExtraFiles = []*os.File{theirs}
	said := &firstWords{}
	cmd.Stderr = said
	started := make(chan error)
	one := &process{requests: requests}
	go func() {
		defer HoldThread()()
		err := cmd.Start()
		started <- err
		if err == nil {
			c.ended(one, cmd.Wait(), said)
		}
	}()
	if err := <-started; err != nil {
		return errors.Join(err, requests.Close())
	}
	one.handle = cmd.Process
	one.rest = time.AfterFunc(idleTimeout, func() { c.dismiss(one) })
	c.now = one
	return nil
}

// Ensure returns the process ID of the resident process. It starts one if there is none, also
// when one has just failed.
func (c *Client) Ensure() (pid int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.barred = time.Time{}
	if c.now == nil {
		if err := c.start(); err != nil {
			return 0, err
		}
	}
	return c.now.handle.Pid, nil
}

// Calls counts what the resident process has not answered yet.
func (c *Client) Calls() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now == nil {
		return 0
	}
	return c.now.calls
}

// DismissIdle has the process end, unless it has something to do.
func (c *Client) DismissIdle() {
	c.mu.Lock()
	one := c.now
	c.mu.Unlock()
	if one != nil {
		c.dismiss(one)
	}
}

// SetStep has step told of each step of [Call.End] from now on. Tests fail there.
func (c *Client) SetStep(step func(string)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cfg.Step = step
}

// SetProgram says which runc can be resident from now on; "": none.
func (c *Client) SetProgram(path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cfg.Program = path
}

// ended notes the end of a server. One that was not let go has broken down.
func (c *Client) ended(one *process, err error, said *firstWords) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now != one {
		return
	}
	c.log.Warn("for a while each container takes a runc of its own: the one that stayed has ended", "err", err, "said", string(said.text))
	c.letGo()
	c.barred = time.Now().Add(retryAfter)
}

// letGo has the process end, which it does when its socket of requests is closed. The
// caller holds the lock.
func (c *Client) letGo() {
	c.now.rest.Stop()
	_ = c.now.requests.Close()
	c.now = nil
}

// dismiss lets go a server that has nothing to do.
func (c *Client) dismiss(one *process) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now == one && one.calls == 0 {
		c.letGo()
	}
}

// Close has the process end that there is. What it is doing is broken off.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now != nil {
		c.letGo()
	}
}

// A Call is a request that a resident process has taken.
type Call struct {
	client  *Client
	process *process
	conn    *net.UnixConn
	inside  bool // it is for a program in a container that runs
}

// answered is told that the server is done, but for what it has started.
func (c *Call) answered() {
	c.client.mu.Lock()
	defer c.client.mu.Unlock()
	if c.process.calls--; c.process.calls == 0 && c.client.now == c.process {
		c.process.rest.Reset(idleTimeout)
	}
}

// Done waits until what was asked for is done. It may fail with a [RefusedError], or with
// ErrEnded. When ctx ends before, abort is called until it has ended what
// is being started. Should that not help, the call is given up, and if a container was
// to start, the process is killed, and all other calls to it fail.
func (c *Call) Done(ctx context.Context, abort func()) error {
	defer c.answered()
	answer := make(chan struct{})
	var wait sync.WaitGroup
	wait.Go(func() { AbortAtEnd(ctx, answer, abort, c.giveUp) })
	text, err := c.read(maxAnswer)
	close(answer)
	wait.Wait()
	switch {
	case err != nil:
		return errors.Join(ErrEnded, ctx.Err())
	case text[0] == '+':
		return nil
	case ctx.Err() != nil: // it complains of what abort did
		return ctx.Err()
	}
	return &RefusedError{Text: text[1:]}
}

// giveUp ends a call that abort does not end. A program that is to run in a container
// can be left to the server, which kills it: what is late may but be a busy machine.
func (c *Call) giveUp() {
	if c.inside {
		_ = c.conn.Close()
		return
	}
	_ = c.process.handle.Kill()
}

// Close gives up what is still to be heard of the call.
func (c *Call) Close() error { return c.conn.Close() }

// A RefusedError is what a resident process complained of.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return "runc: " + e.Text }

// AbortAtEnd breaks off what is not done when ctx ends: by abort, again and again, as
// what it is to end may not be there yet, and at last by giveUp.
func AbortAtEnd(ctx context.Context, done <-chan struct{}, abort, giveUp func()) {
	select {
	case <-done:
		return
	case <-ctx.Done():
	}
	for begin := time.Now(); time.Since(begin) < abortFor; {
		abort()
		select {
		case <-done:
			return
		case <-time.After(5 * time.Millisecond):
		}
	}
	giveUp()
}

// read reads an answer, which is never empty.
func (c *Call) read(room int) (string, error) {
	text := make([]byte, room)
	n, err := c.conn.Read(text)
	if err == nil && n == 0 {
		err = ErrEnded
	}
	return string(text[:max(n, 0)]), err
}

// End waits for the end of what was started, has it written down, and then reaped.
// Should either side end before, the shim does both.
func (c *Call) End(write func(shim.Exit) error) (shim.Exit, error) {
	e := shim.Exit{}
	text, err := c.read(maxEnd)
	if err != nil {
		return e, ErrEnded
	}
	var (
		status uint32
		at     int64
	)
	if _, err := fmt.Sscanf(text, "=%d %d %d", &e.PID, &status, &at); err != nil {
		return e, fmt.Errorf("read how a process ended: %w", err)
	}
	e.Time = time.Unix(0, at)
	e.Status = syscall.WaitStatus(status)
	c.client.cfg.Step("ended")
	if err := write(e); err != nil { // who holds a pidfd can still ask the kernel
		c.client.log.Error("how a process ended cannot be written down", "pid", e.PID, "err", err)
	}
	c.client.cfg.Step("written")
	_, _ = c.conn.Write([]byte{0}) // it may have ended
	return e, nil
}

// SeeOff writes down how a detached process ends, where the shim does.
func (c *Call) SeeOff() {
	defer func() { _ = c.conn.Close() }()
	_, _ = c.End(func(e shim.Exit) error {
		stat, err := shim.ReadStat(e.PID)
		if err != nil {
			return err
		}
		e.Start = stat.Start
		return c.client.cfg.Shim.WriteExit(e)
	})
}

// firstWords keeps the beginning of what a program says.
type firstWords struct{ text []byte }

func (w *firstWords) Write(text []byte) (int, error) {
	w.text = append(w.text, text[:min(len(text), maxWords-len(w.text))]...)
	return len(text), nil
}

// Inherit gives a runc what containers could come to see of this program, or it of
// them.
func Inherit(cmd *exec.Cmd) {
	cmd.Args[0] = "runc"
	// It hands GOMAXPROCS on to the process that becomes a container, for which more
	// threads are but a cost.
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "GOMAXPROCS=1"}
	cmd.Dir = "/"
	// Nothing half-done goes on behind the back of the next agent.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
