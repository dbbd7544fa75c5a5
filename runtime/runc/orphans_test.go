//go:build kernel

package runc

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// orphan waits for a live child of the container's init process and returns it.
func (s *fixture) orphan(id container.ID) shim.Process {
	s.t.Helper()
	initPID := s.status(id).PID
	var found shim.Process
	s.eventually("no orphan appeared", func() bool {
		for _, pid := range s.groups.processes(s.cgroup(id)) {
			if stat, err := shim.ReadStat(pid); err == nil && stat.Parent == initPID && stat.State != 'Z' {
				found = shim.Process{PID: pid, Start: stat.Start, Boot: shim.BootID()}
				return true
			}
		}
		return false
	})
	return found
}

// terminate sends SIGTERM to p, which then exits cleanly. It returns the exit status as reported by
// the container's init process.
func (s *fixture) terminate(id container.ID, p shim.Process) string {
	s.t.Helper()
	s.must(unix.Kill(p.PID, unix.SIGTERM))
	return s.awaitLine(id, "reaped")
}

const cleanExit = "reaped: exit code 0 signal -1"

// Programs such as postgres treat a child killed by a signal as a crash.
func TestCanceledExecDoesNotSignalOrphans(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	for _, resident := range []bool{true, false} {
		s := newFixture(t)
		s.serve()
		if !resident {
			s.server.SetProgram("")
		}
		id := s.start(s.newSpec("reap"))
		s.awaitLine(id, "reaping")
		ctx, cancel := contextWithCancel(t)
		out := &signalWriter{text: "sleeping", matched: make(chan struct{})}
		go func() { <-out.matched; cancel() }()
		// The child writes once more before it exits, after the client has gone.
		_, err := s.Exec(ctx, id, container.ExecSpec{Args: []string{"/prog", "spawn", "sleep", ",", "say", "late", ";", "stubborn"}, Stdout: out})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("resident %v: Exec = %v, want context.Canceled", resident, err)
		}
		if got := s.terminate(id, s.orphan(id)); got != cleanExit {
			t.Errorf("resident %v: init reported %q, want %q", resident, got, cleanExit)
		}
		if text := out.buf.String(); strings.Contains(text, "late") {
			t.Errorf("resident %v: got output after Exec returned: %q", resident, text)
		}
	}
}

// overdue is a context that reports DeadlineExceeded when it is canceled.
type overdue struct{ context.Context }

func (o overdue) Err() error {
	if o.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

// A shell that waits for a subcommand keeps running after its deadline, so that the init process
// never sees the subcommand's exit code, which it might treat as a crash.
func TestTimedOutExecReapsItsChild(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	for _, resident := range []bool{true, false} {
		s := newFixture(t)
		s.serve()
		if !resident {
			s.server.SetProgram("")
		}
		id := s.start(s.newSpec("reap"))
		s.awaitLine(id, "reaping")
		ctx, cancel := contextWithCancel(t)
		out := &signalWriter{text: "sleeping", matched: make(chan struct{})}
		go func() {
			<-out.matched
			for pidFiles := []string(nil); len(pidFiles) == 0; time.Sleep(time.Millisecond) { // the command cannot be found until its PID file exists
				pidFiles, _ = filepath.Glob(filepath.Join(s.cfg.RunDir, "exec", "*", "pid"))
			}
			cancel()
		}()
		_, err := s.Exec(overdue{ctx}, id, container.ExecSpec{Args: []string{"/prog", "call", "sleep", ",", "exit", "2", ";", "exit", "1"}, Stdout: out})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("resident %v: Exec = %v, want context.DeadlineExceeded", resident, err)
		}
		initPID := s.status(id).PID
		for _, pid := range s.groups.processes(s.cgroup(id)) {
			if stat, err := shim.ReadStat(pid); err == nil && pid != initPID && stat.Session != pid {
				s.must(unix.Kill(pid, unix.SIGTERM))
			}
		}
		s.eventually("the command is still running", func() bool { return len(s.groups.processes(s.cgroup(id))) == 1 })
		s.must(s.Stop(t.Context(), id, 0))
		if lines := s.output(id); len(lines) != 1 {
			t.Errorf("resident %v: init reaped a child: %q", resident, lines)
		}
	}
}

// Exec can be canceled when the command has exited but its child still holds the output pipe open.
func TestExecCancelWithChildHoldingOutput(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("reap"))
	s.awaitLine(id, "reaping")
	ctx, cancel := contextWithCancel(t)
	out := &signalWriter{text: "sleeping", matched: make(chan struct{})}
	go func() {
		defer cancel()
		<-out.matched
		s.orphan(id)
	}()
	_, err := s.Exec(ctx, id, container.ExecSpec{Args: []string{"/prog", "spawn", "sleep", ",", "say", "late", ";", "exit", "0"}, Stdout: out})
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if got := s.terminate(id, s.orphan(id)); got != cleanExit {
		t.Errorf("init reported %q, want %q", got, cleanExit)
	}
}

// A background process keeps running after its terminal is closed.
func TestTerminalBackgroundProcessSurvives(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("reap"))
	s.awaitLine(id, "reaping")
	out := &signalWriter{text: "sleeping", matched: make(chan struct{})}
	r, w := io.Pipe()
	go func() {
		<-out.matched
		_, _ = io.WriteString(w, "bye\n")
		_ = w.Close()
	}()
	spec := container.ExecSpec{Args: []string{"/prog", "background", "sleep", ";", "lines", ";", "exit", "3"}, TTY: true, Stdin: r, Stdout: out}
	if code, err := s.Exec(t.Context(), id, spec); err != nil || code != 3 || !strings.Contains(out.buf.String(), "got bye") {
		t.Errorf("Exec = %d, %v with output %q; want exit code 3 and the echoed line", code, err, &out.buf)
	}
	if got := s.terminate(id, s.orphan(id)); got != cleanExit {
		t.Errorf("init reported %q, want %q", got, cleanExit)
	}
}

// If an agent dies, the orphans of its exec command still get time to exit. A restarted agent
// keeps waiting and eventually kills the orphans, leaving other processes alone.
func TestOrphansAreKilledAfterAgentRestart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	stop := s.serve()
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c0"}, "spawn", "sleep", ";", "reap"))
	s.awaitLine(id, "reaping")
	child := s.orphan(id)
	v := s.victim(t, "exec", "spawn stubborn ; stubborn", "")
	v.awaitLine("stubborn")
	v.awaitLine("stubborn")
	stop()
	v.kill()
	s.open()
	livePIDs := func() []int {
		return slices.DeleteFunc(s.groups.processes(s.cgroup(id)), isZombie)
	}
	s.eventually("the exec command was not killed", func() bool { return len(livePIDs()) == 3 })
	pattern := filepath.Join(s.bundle(id), orphansPrefix+"*")
	if files, _ := filepath.Glob(pattern); len(files) != 1 {
		t.Fatalf("got orphan files %q, want one", files)
	}
	s.orphanTimeout = 10 * time.Millisecond
	s.open()
	s.serve()
	if got, want := s.awaitLine(id, "reaped"), "reaped: exit code -1 signal 9"; got != want {
		t.Errorf("init reported %q, want %q", got, want)
	}
	if left := livePIDs(); len(left) != 2 || !slices.Contains(left, child.PID) {
		t.Errorf("got processes %v, want only the container's own %d and %d", left, s.status(id).PID, child.PID)
	}
	s.eventually("the orphan file was not removed", func() bool { files, _ := filepath.Glob(pattern); return len(files) == 0 })
}
