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

	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/runc/server"
	"github.com/skein-dev/skein/runtime/shim"
)

// A session is one program that is run inside a container. Its folder holds
// what runc is told, and the pid that runc tells.
type session struct {
	driver *Driver
	id     container.ID
	dir    string
}

func (s session) file(name string) string { return filepath.Join(s.dir, name) }

// Exec runs a program in a running container and returns its exit code, 128+n
// after signal n. When ctx ends, the program is killed, and a minute later what it has
// started, unless that has ended by itself. At a time limit a program that has children is given
// that minute, too. Stdin may still be waited for when Exec returns.
func (d *Driver) Exec(ctx context.Context, id container.ID, spec container.ExecSpec) (int, error) {
	b := d.instance(id)
	if b == nil || b.ended() != nil {
		return 0, fmt.Errorf("container %s does not run: %w", id, container.ErrNotFound)
	}
	s, err := d.newSession(id, b.proc.PID, spec)
	if err != nil {
		return 0, fmt.Errorf("exec in %s: %w", id, err)
	}
	defer func() { _ = os.RemoveAll(s.dir) }()
	held := &heldOutput{to: spec.Stderr}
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
		if d.record(b) {
			err = errors.Join(err, container.ErrNotFound) // under our hands
		}
		return 0, fmt.Errorf("exec in %s: %w", id, err)
	}
	held.release()
	return code, nil
}

// newSession prepares a program for a container whose first process is pid.
func (d *Driver) newSession(id container.ID, pid int, spec container.ExecSpec) (session, error) {
	if len(spec.Args) == 0 || spec.Args[0] == "" {
		return session{}, errors.New("nothing to run")
	}
	var oci struct{ Process *specs.Process } // the rest is ten times as long
	if err := readJSON(filepath.Join(d.bundle(id), "config.json"), &oci); err != nil {
		return session{}, err
	}
	p := oci.Process // as the container's own: user, capabilities, limits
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
	p.Args, p.Terminal = spec.Args, spec.TTY
	if spec.TTY {
		p.Env = append(p.Env, "TERM=xterm")
		if spec.Size != (container.Size{}) {
			p.ConsoleSize = &specs.Box{Width: uint(spec.Size.Columns), Height: uint(spec.Size.Rows)}
		}
	}
	p.Env = append(p.Env, spec.Env...)
	s := session{driver: d, id: id, dir: dir}
	if err := writeJSON(s.file("process.json"), p, atomicfile.WriteUnsynced); err != nil {
		return s, errors.Join(err, os.RemoveAll(dir))
	}
	return s, nil
}

func (s session) args(more ...string) []string {
	args := append([]string{"exec", "--process", s.file("process.json"), "--pid-file", s.file("pid")}, more...)
	return append(args, s.id.String())
}

// run runs a program without a terminal.
func (s session) run(ctx context.Context, spec container.ExecSpec) (int, error) {
	p, err := openPipes(spec, int(s.driver.usersOf(s.id.Pod)))
	if err != nil {
		return 0, err
	}
	p.copy(spec)
	code, err := s.runServed(ctx, p)
	if errors.Is(err, server.ErrNone) {
		code, err = s.runAlone(ctx, p)
	}
	p.closeTheirs()
	if ctx.Err() == nil && !errors.Is(err, server.ErrEnded) && p.await(ctx) {
		p.close()
		return code, err
	}
	// What it has started may still write. It must not end by a broken pipe: see endOrphans.
	if !s.outlives(ctx) {
		s.kill()
	}
	s.endOrphans()
	p.discard()
	time.AfterFunc(s.driver.cfg.orphanPatience, p.close)
	return code, err
}

// runServed has the runc that stays run a program. It stays the program's parent and tells its
// exit code: so its end costs no word, and no sync, of the shim.
func (s session) runServed(ctx context.Context, p *pipes) (int, error) {
	since, err := ticks()
	if err != nil {
		return 0, err
	}
	c, err := s.driver.server.Call(p.theirs, s.args())
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	p.closeTheirs()
	if err := complained(c.Done(ctx, s.abort(ctx))); err != nil {
		pid, unknown := s.pid()
		if unknown != nil || !errors.Is(err, server.ErrEnded) {
			return 0, err
		}
		return s.awaitOrphan(ctx, pid, since) // it was started, and that was not told any more
	}
	ended := make(chan struct{})
	var wait sync.WaitGroup
	abort := func() {
		if s.outlives(ctx) {
			_ = c.Close() // the runc reaps it all the same
		} else {
			s.kill()
		}
	}
	wait.Go(func() { server.AbortAtEnd(ctx, ended, abort, func() { _ = c.Close() }) })
	e, err := c.End(func(shim.Exit) error { return nil })
	code := e.Code()
	if errors.Is(err, server.ErrEnded) { // the program is the shim's now
		var pid int
		if pid, err = s.pid(); err == nil {
			code, err = s.awaitOrphan(ctx, pid, since)
		}
	}
	close(ended)
	wait.Wait()
	return code, err
}

// runAlone has a runc of its own start the program. This runc leaves at once, as it would else read
// what the program and all that it has started write, and break their pipes at its end.
func (s session) runAlone(ctx context.Context, p *pipes) (int, error) {
	since, err := ticks()
	if err != nil {
		return 0, err
	}
	// Killed before it has noted the pid, runc might leave behind a program whose pid is not known.
	starting, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	started := make(chan struct{})
	var wait sync.WaitGroup
	wait.Go(func() { server.AbortAtEnd(ctx, started, s.abort(ctx), giveUp) })
	err = s.driver.runcAlone(starting, s.file("runc.log"), p.theirs, s.args("--detach")...)
	close(started)
	wait.Wait()
	p.closeTheirs()
	if err != nil {
		return 0, err
	}
	pid, err := s.pid()
	if err != nil {
		return 0, err
	}
	return s.awaitOrphan(ctx, pid, since)
}

// pid is the program's, as runc has noted it.
func (s session) pid() (int, error) { return shim.ReadPID(s.file("pid")) }

// kill kills the program alone.
func (s session) kill() {
	if pid, err := s.pid(); err == nil && pid > 1 {
		s.driver.killProgram(s.id, pid)
	}
}

// outlives tells whether the program may go on after its time limit, as what it has started may: a
// shell that waits for a command. Killed, it would leave that to the container's first process, and
// postgres takes any child that ends with another code than 0 and 1 for a crash, like the 2 of
// pg_isready. Who breaks off a program wants its end at once.
func (s session) outlives(ctx context.Context) bool {
	pid, err := s.pid()
	if err != nil || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return false
	}
	return slices.ContainsFunc(s.driver.groups.processes(s.driver.cgroup(s.id)), func(p int) bool {
		stat, err := shim.ReadStat(p)
		return err == nil && stat.Parent == pid && stat.State != 'Z'
	})
}

// abort returns what ends the program while it is being started.
func (s session) abort(ctx context.Context) func() {
	return func() {
		if !s.outlives(ctx) {
			s.kill()
		}
	}
}

// end kills the program now, and later what it has left.
func (s session) end() {
	s.kill()
	s.endOrphans()
}

func (s session) endOrphans() {
	if pid, err := s.pid(); err == nil && pid > 1 {
		s.driver.endOrphans(s.id, pid)
	}
}

// endExecs ends programs that an agent ran inside containers and died over. They
// are those whose parent is outside: what a container starts itself has a parent
// in it, its first process if no other.
func (d *Driver) endExecs() {
	noted := d.noted()
	for _, b := range d.instances {
		if b.exit != nil || b.pidfd == nil {
			continue
		}
		d.adoptOrphans(b.id)
		inside := d.groups.processes(d.cgroup(b.id))
		shared := d.shareProcesses(b.id.Pod) // then whose parent has ended has another outside, too
		for _, p := range inside {
			if shared && !noted[p] {
				continue
			}
			stat, err := shim.ReadStat(p)
			if err == nil && p != b.proc.PID && !slices.Contains(inside, stat.Parent) {
				_ = unix.Kill(p, unix.SIGKILL)
				d.endOrphans(b.id, p)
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

// ticks is the time since boot in the unit of process start times.
func ticks() (uint64, error) {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return 0, err
	}
	return uint64(t.Nano()) / uint64(10*time.Millisecond), nil //nolint:gosec // after boot
}

// awaitOrphan waits for a program whose parent has gone, and is told by the
// shim how it ended.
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
		if now, err := shim.ReadStat(pid); err != nil || now.Start != stat.Start {
			if _, err := s.driver.shim.FindExit(pid, since); err != nil {
				return 0, errors.New("how it ended is not known: pid " + strconv.Itoa(pid) + " is gone")
			}
			continue
		}
		if err := pause(ctx, wait); err != nil {
			return 0, err
		}
	}
}
