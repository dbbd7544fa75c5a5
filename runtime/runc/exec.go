package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/runc/server"
	"github.com/skein-dev/skein/runtime/shim"
)

// A session is one command run in a container. Its directory holds the process spec for runc and
// the PID file that runc writes.
type session struct {
	driver *Driver
	id     container.ID
	dir    string
	// started is ExecSpec.Started. It is never nil.
	started func()
}

func (s session) file(name string) string { return filepath.Join(s.dir, name) }

// Exec runs a command in a running container and returns the command's exit code, or 128+n if it
// was killed by signal n. When ctx is done, the command is killed. Any processes that it started
// are killed a minute later if they are still running. As an exception, if ctx reached its deadline
// and the command has children, the command also keeps running for that minute; see mayOutlive. A
// read of Stdin may still be pending when Exec returns.
func (d *Driver) Exec(ctx context.Context, id container.ID, spec container.ExecSpec) (int, error) {
	b := d.instance(id)
	if b == nil || b.exitStatus() != nil {
		return 0, fmt.Errorf("container %s is not running: %w", id, container.ErrNotFound)
	}
	s, err := d.newSession(id, b.proc.PID, spec)
	if err != nil {
		return 0, fmt.Errorf("exec in %s: %w", id, err)
	}
	defer func() { _ = os.RemoveAll(s.dir) }()
	held := &heldOutput{dst: spec.Stderr}
	if spec.Stderr != nil {
		spec.Stderr = held
	}
	var code int
	if spec.TTY {
		code, err = s.runTerminal(ctx, spec)
	} else {
		code, err = s.run(ctx, spec)
	}
	switch {
	case ctx.Err() != nil:
		return 0, fmt.Errorf("exec in %s: %w", id, ctx.Err())
	case err != nil:
		if d.recordExit(b) {
			err = errors.Join(err, container.ErrNotFound) // the container exited during the exec
		}
		return 0, fmt.Errorf("exec in %s: %w", id, err)
	}
	held.release()
	return code, nil
}

// newSession prepares a command for the container whose init process is pid.
func (d *Driver) newSession(id container.ID, pid int, spec container.ExecSpec) (session, error) {
	if len(spec.Args) == 0 || spec.Args[0] == "" {
		return session{}, errors.New("no command specified")
	}
	var oci struct{ Process *specs.Process } // decode only Process; the rest of the spec is ten times larger
	if err := readJSON(filepath.Join(d.bundle(id), "config.json"), &oci); err != nil {
		return session{}, err
	}
	p := oci.Process // inherit the container's user, capabilities and limits
	if err := d.appArmor.confineExec(d.bundle(id), p); err != nil {
		return session{}, err
	}
	if spec.User != "" {
		user, err := lookupUser(fmt.Sprintf("/proc/%d/root", pid), spec.User, nil)
		if err != nil {
			return session{}, err
		}
		p.User = withPrimaryGroup(user)
	}
	if spec.Dir != "" {
		p.Cwd = path.Clean("/" + spec.Dir)
	}
	dir, err := os.MkdirTemp(filepath.Join(d.cfg.RunDir, "exec"), "")
	if err != nil {
		return session{}, err
	}
	p.Args = spec.Args
	p.Terminal = spec.TTY
	if spec.TTY {
		p.Env = append(p.Env, "TERM=xterm")
		if spec.Size != (container.Size{}) {
			p.ConsoleSize = &specs.Box{Width: uint(spec.Size.Columns), Height: uint(spec.Size.Rows)}
		}
	}
	p.Env = append(p.Env, spec.Env...)
	s := session{driver: d, id: id, dir: dir, started: func() {}}
	if spec.Started != nil {
		s.started = spec.Started
	}
	if err := writeJSON(s.file("process.json"), p, atomicfile.WriteUnsynced); err != nil {
		return s, errors.Join(err, os.RemoveAll(dir))
	}
	return s, nil
}

func (s session) args(extra ...string) []string {
	args := append([]string{"exec", "--process", s.file("process.json"), "--pid-file", s.file("pid")}, extra...)
	return append(args, s.id.String())
}

// run runs a command without a terminal.
func (s session) run(ctx context.Context, spec container.ExecSpec) (int, error) {
	p, err := openPipes(spec, int(s.driver.userBase(s.id.Pod)))
	if err != nil {
		return 0, err
	}
	p.copy(spec)
	code, err := s.runResident(ctx, p)
	if errors.Is(err, server.ErrUnavailable) {
		code, err = s.runDetached(ctx, p)
	}
	p.closeChild()
	if ctx.Err() == nil && !errors.Is(err, server.ErrExited) && p.await(ctx) {
		p.close()
		return code, err
	}
	// The command's children may still be writing and must not die of SIGPIPE; see reapOrphans.
	if !s.mayOutlive(ctx) {
		s.kill()
	}
	s.reapOrphans()
	p.discard()
	time.AfterFunc(s.driver.cfg.orphanTimeout, p.close)
	return code, err
}

// runResident runs a command through the resident process. That process remains the command's
// parent and reports its exit code, so the shim does not have to write and sync an exit file.
func (s session) runResident(ctx context.Context, p *pipes) (int, error) {
	since, err := ticks()
	if err != nil {
		return 0, err
	}
	c, err := s.driver.server.Call(p.child, s.args())
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	p.closeChild()
	if err := fromServerError(c.Wait(ctx, s.abort(ctx))); err != nil {
		pid, pidErr := s.pid()
		if pidErr != nil || !errors.Is(err, server.ErrExited) {
			return 0, err
		}
		s.started() // the resident process died before reporting the start
		return s.awaitOrphan(ctx, pid, since)
	}
	s.started()

	done := make(chan struct{})
	var wg sync.WaitGroup
	abort := func() {
		if s.mayOutlive(ctx) {
			_ = c.Close() // the resident process still reaps the command
		} else {
			s.kill()
		}
	}
	wg.Go(func() { server.AbortOnCancel(ctx, done, abort, func() { _ = c.Close() }) })
	e, err := c.AwaitExit(func(shim.Exit) error { return nil })
	code := e.Code()
	if errors.Is(err, server.ErrExited) { // the command has been reparented to the shim
		var pid int
		if pid, err = s.pid(); err == nil {
			code, err = s.awaitOrphan(ctx, pid, since)
		}
	}
	close(done)
	wg.Wait()
	return code, err
}

// runDetached starts the command with a separate runc process, which detaches immediately. An
// attached runc would relay the output of the command and its children, and would break their pipes
// when it exits.
func (s session) runDetached(ctx context.Context, p *pipes) (int, error) {
	since, err := ticks()
	if err != nil {
		return 0, err
	}
	// Do not kill runc before it has written the PID file. Doing so could leave behind a process
	// with an unknown PID.
	startCtx, cancelStart := context.WithCancel(context.WithoutCancel(ctx))
	defer cancelStart()
	started := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() { server.AbortOnCancel(ctx, started, s.abort(ctx), cancelStart) })
	err = s.driver.runcOnce(startCtx, s.file("runc.log"), p.child, s.args("--detach")...)
	close(started)
	wg.Wait()
	p.closeChild()
	if err != nil {
		return 0, err
	}
	pid, err := s.pid()
	if err != nil {
		return 0, err
	}
	s.started()
	return s.awaitOrphan(ctx, pid, since)
}

// pid returns the command's PID from runc's PID file.
func (s session) pid() (int, error) { return shim.ReadPID(s.file("pid")) }

// kill kills the command, but not its children.
func (s session) kill() {
	if pid, err := s.pid(); err == nil && pid > 1 {
		s.driver.killProgram(s.id, pid)
	}
}

// mayOutlive reports whether the command may keep running after its deadline, for as long as its
// children may. This applies only to a command with children, such as a shell that is waiting for a
// subcommand. Killing the command would reparent its children to the container's init process. If
// that process is postgres, it treats any child that exits with a code other than 0 or 1 as a
// crash, and pg_isready exits with 2. A canceled command is always killed immediately.
func (s session) mayOutlive(ctx context.Context) bool {
	pid, err := s.pid()
	expired := errors.Is(ctx.Err(), context.DeadlineExceeded) || errors.Is(context.Cause(ctx), context.DeadlineExceeded)
	if err != nil || !expired {
		return false
	}
	return slices.ContainsFunc(s.driver.groups.processes(s.driver.cgroup(s.id)), func(p int) bool {
		stat, err := shim.ReadStat(p)
		return err == nil && stat.Parent == pid && stat.State != 'Z'
	})
}

// abort returns a function that kills the command while it is being started.
func (s session) abort(ctx context.Context) func() {
	return func() {
		if !s.mayOutlive(ctx) {
			s.kill()
		}
	}
}

// terminate kills the command now and its orphans later.
func (s session) terminate() {
	s.kill()
	s.reapOrphans()
}

func (s session) reapOrphans() {
	if pid, err := s.pid(); err == nil && pid > 1 {
		s.driver.reapOrphans(s.id, pid)
	}
}

// killStaleExecs kills the exec commands that a previous agent was running when it died. Such a
// command is recognized by having a parent outside the container. A process that the container
// itself started always has a parent inside, even if that parent is only the init process.
func (d *Driver) killStaleExecs() {
	execPIDs := d.execPIDs()
	for _, b := range d.instances {
		if b.exit != nil || b.pidfd == nil {
			continue
		}
		d.adoptOrphans(b.id)
		pids := d.groups.processes(d.cgroup(b.id))
		shared := !d.hasOwnPIDs(b) // with shared PIDs, the container's own orphans also have a parent outside
		for _, p := range pids {
			if shared && !execPIDs[p] {
				continue
			}
			stat, err := shim.ReadStat(p)
			if err == nil && p != b.proc.PID && !slices.Contains(pids, stat.Parent) {
				_ = unix.Kill(p, unix.SIGKILL)
				d.reapOrphans(b.id, p)
			}
		}
	}
	entries, err := os.ReadDir(filepath.Join(d.cfg.RunDir, "exec"))
	if err != nil {
		return
	}
	for _, e := range entries {
		_ = os.RemoveAll(filepath.Join(d.cfg.RunDir, "exec", e.Name()))
	}
}

// ticks returns the time since boot, in the unit of process start times.
func ticks() (uint64, error) {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return 0, err
	}
	return uint64(t.Nano()) / uint64(10*time.Millisecond), nil
}

// awaitOrphan waits for a command whose parent has exited, and gets its exit status from the shim.
func (s session) awaitOrphan(ctx context.Context, pid int, since uint64) (int, error) {
	stat, err := shim.ReadStat(pid)
	p := shim.Process{PID: pid, Start: stat.Start, Boot: shim.BootID()}
	if err == nil && stat.Start >= since {
		f, err := openPidfd(p)
		if err == nil {
			defer f.Close()
			err = awaitPidfd(ctx, f)
		}
		if err != nil && !errors.Is(err, shim.ErrNoProcess) {
			return 0, err
		}
	}
	for wait := time.Millisecond; ; wait = min(2*wait, 50*time.Millisecond) {
		if e, err := s.driver.shim.FindExit(pid, since); err == nil {
			_ = s.driver.shim.RemoveExit(e.PID, e.Start)
			return e.Code(), nil
		}
		if current, err := shim.ReadStat(pid); err != nil || current.Start != stat.Start {
			if _, err := s.driver.shim.FindExit(pid, since); err != nil {
				return 0, errors.New("exit status is unknown: process " + strconv.Itoa(pid) + " no longer exists")
			}
			continue
		}
		if err := sleep(ctx, wait); err != nil {
			return 0, err
		}
	}
}
