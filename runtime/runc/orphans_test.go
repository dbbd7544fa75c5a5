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

// orphan waits for the one process in a container that is neither its first nor a program
// that was started from outside.
func (s *scene) orphan(id container.ID) shim.Process {
	s.t.Helper()
	first := s.status(id).PID
	var found shim.Process
	s.soon("no process was left", func() bool {
		for _, pid := range s.groups.processes(s.cgroup(id)) {
			if stat, err := shim.ReadStat(pid); err == nil && stat.Parent == first && stat.State != 'Z' {
				found = shim.Process{PID: pid, Start: stat.Start, Boot: shim.BootID()}
				return true
			}
		}
		return false
	})
	return found
}

// reaped ends a process in the way that it has in mind, and gives what the first one hears.
func (s *scene) reaped(id container.ID, p shim.Process) string {
	s.t.Helper()
	s.must(unix.Kill(p.PID, unix.SIGTERM))
	return s.heard(id, "reaped")
}

const endedWell = "reaped: exit code 0 signal -1"

// postgres, for one, takes a child that a signal has ended for a crash of its own.
func TestTheFirstProcessHearsOfNoSignal(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	for _, stays := range []bool{true, false} {
		s := newScene(t)
		s.serve()
		if !stays {
			s.server.SetProgram("")
		}
		id := s.start(s.one("reap"))
		s.heard(id, "reaping")
		ctx, cancel := contextWithCancel(t)
		out := &tellsWhen{text: "sleeping", said: make(chan struct{})}
		go func() { <-out.said; cancel() }()
		// Its child writes once more before it ends, when nobody reads any more.
		_, err := s.Exec(ctx, id, container.ExecSpec{Args: []string{"/prog", "spawn", "sleep", ",", "say", "late", ";", "stubborn"}, Stdout: out})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("one runc for all: %v: %v", stays, err)
		}
		if got := s.reaped(id, s.orphan(id)); got != endedWell {
			t.Errorf("one runc for all: %v: the first process heard %q, want %q", stays, got, endedWell)
		}
		if text := out.buf.String(); strings.Contains(text, "late") {
			t.Errorf("one runc for all: %v: written after the end: %q", stays, text)
		}
	}
}

// overdue is a context that ends by its time limit, when it is cancelled.
type overdue struct{ context.Context }

func (o overdue) Err() error {
	if o.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

// A shell that waits for a command goes on after its time limit, so that the first process does not
// hear of the command at all: not every exit code is an ordinary one to it.
func TestAProgramReapsItsChildAfterItsTimeLimit(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	for _, stays := range []bool{true, false} {
		s := newScene(t)
		s.serve()
		if !stays {
			s.server.SetProgram("")
		}
		id := s.start(s.one("reap"))
		s.heard(id, "reaping")
		ctx, cancel := contextWithCancel(t)
		out := &tellsWhen{text: "sleeping", said: make(chan struct{})}
		go func() {
			<-out.said
			for noted := []string(nil); len(noted) == 0; time.Sleep(time.Millisecond) { // before that nobody could find the program
				noted, _ = filepath.Glob(filepath.Join(s.cfg.RunDir, "exec", "*", "pid"))
			}
			cancel()
		}()
		_, err := s.Exec(overdue{ctx}, id, container.ExecSpec{Args: []string{"/prog", "call", "sleep", ",", "exit", "2", ";", "exit", "1"}, Stdout: out})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("one runc for all: %v: %v", stays, err)
		}
		first := s.status(id).PID
		for _, pid := range s.groups.processes(s.cgroup(id)) {
			if stat, err := shim.ReadStat(pid); err == nil && pid != first && stat.Session != pid {
				s.must(unix.Kill(pid, unix.SIGTERM))
			}
		}
		s.soon("the program goes on", func() bool { return len(s.groups.processes(s.cgroup(id))) == 1 })
		s.must(s.Stop(t.Context(), id, 0))
		if said := s.output(id); len(said) != 1 {
			t.Errorf("one runc for all: %v: the first process heard %q", stays, said)
		}
	}
}

// A program that has ended, and whose child holds its output, is given up no later.
func TestAChildThatHoldsTheOutputIsNotWaitedFor(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	id := s.start(s.one("reap"))
	s.heard(id, "reaping")
	ctx, cancel := contextWithCancel(t)
	out := &tellsWhen{text: "sleeping", said: make(chan struct{})}
	go func() {
		defer cancel()
		<-out.said
		s.orphan(id)
	}()
	_, err := s.Exec(ctx, id, container.ExecSpec{Args: []string{"/prog", "spawn", "sleep", ",", "say", "late", ";", "exit", "0"}, Stdout: out})
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if got := s.reaped(id, s.orphan(id)); got != endedWell {
		t.Errorf("the first process heard %q, want %q", got, endedWell)
	}
}

// What is started in a terminal's background goes on when the terminal is left.
func TestTheBackgroundOfATerminalGoesOn(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	id := s.start(s.one("reap"))
	s.heard(id, "reaping")
	out := &tellsWhen{text: "sleeping", said: make(chan struct{})}
	r, w := io.Pipe()
	go func() {
		<-out.said
		_, _ = io.WriteString(w, "bye\n")
		_ = w.Close()
	}()
	spec := container.ExecSpec{Args: []string{"/prog", "background", "sleep", ";", "lines", ";", "exit", "3"}, TTY: true, Stdin: r, Stdout: out}
	if code, err := s.Exec(t.Context(), id, spec); err != nil || code != 3 || !strings.Contains(out.buf.String(), "got bye") {
		t.Errorf("exit code %d, %v, wrote %q", code, err, &out.buf)
	}
	if got := s.reaped(id, s.orphan(id)); got != endedWell {
		t.Errorf("the first process heard %q, want %q", got, endedWell)
	}
}

// The same holds for what an agent has started that died. Each agent that comes after waits for
// what is left, and kills it in the end, but nothing else.
func TestOrphansOfADeadAgentAreEndedLater(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	stop := s.serve()
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c0"}, "spawn", "sleep", ";", "reap"))
	s.heard(id, "reaping")
	own := s.orphan(id)
	v := s.victim(t, "exec", "spawn stubborn ; stubborn", "")
	v.hear("stubborn")
	v.hear("stubborn")
	stop()
	v.kill()
	s.open()
	inside := func() []int {
		return slices.DeleteFunc(s.groups.processes(s.cgroup(id)), zombie)
	}
	s.soon("the program runs on", func() bool { return len(inside()) == 3 })
	notes := filepath.Join(s.bundle(id), orphansPrefix+"*")
	if files, _ := filepath.Glob(notes); len(files) != 1 {
		t.Fatalf("noted: %q", files)
	}
	s.orphanPatience = 10 * time.Millisecond
	s.open()
	s.serve()
	if got, want := s.heard(id, "reaped"), "reaped: exit code -1 signal 9"; got != want {
		t.Errorf("the first process heard %q, want %q", got, want)
	}
	if left := inside(); len(left) != 2 || !slices.Contains(left, own.PID) {
		t.Errorf("inside are %v, want the container's own %d and %d", left, s.status(id).PID, own.PID)
	}
	s.soon("the note stays", func() bool { files, _ := filepath.Glob(notes); return len(files) == 0 })
}
