//go:build kernel

package runc

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

func TestTerminal(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	t.Run("window resize", func(t *testing.T) {
		sizes := make(chan container.Size)
		out := &signalWriter{text: "ready", matched: make(chan struct{})}
		go func() {
			<-out.matched
			sizes <- container.Size{Columns: 120, Rows: 40}
		}()
		code, err := s.Exec(t.Context(), id, container.ExecSpec{
			Args: []string{"/prog", "size", "1", ";", "env", "TERM", ";", "exit", "9"}, Env: []string{"TERM=vt100"}, TTY: true, Stdout: out, Resize: sizes,
		})
		if err != nil || code != 9 {
			t.Errorf("Exec = %d, %v; want exit code 9", code, err)
		}
		if got := out.buf.String(); got != "ready\r\n120 40 true\r\nvt100\r\n" {
			t.Errorf("got output %q, want the new size and TERM", got)
		}
	})
	t.Run("initial size", func(t *testing.T) {
		var out bytes.Buffer
		code, err := s.Exec(t.Context(), id, container.ExecSpec{
			Args: []string{"/prog", "size", "0"}, TTY: true, Size: container.Size{Columns: 100, Rows: 30}, Stdout: &out,
		})
		if got := out.String(); err != nil || code != 0 || got != "ready\r\n100 30 true\r\n" {
			t.Errorf("Exec = %d, %v with output %q; want exit code 0 and the size 100 30", code, err, got)
		}
	})
	t.Run("keyboard input", func(t *testing.T) {
		var out bytes.Buffer
		code, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/prog", "lines"}, TTY: true, Stdin: strings.NewReader("one\ntwo\n"), Stdout: &out})
		if err != nil || code != 0 || !strings.Contains(out.String(), "got one\r\n") || !strings.Contains(out.String(), "got two\r\n") {
			t.Errorf("Exec = %d, %v with output %q; want exit code 0 and both lines", code, err, &out)
		}
	})
	t.Run("Ctrl-C interrupts", func(t *testing.T) {
		r, w := io.Pipe()
		out := &signalWriter{text: "stubborn", matched: make(chan struct{})}
		go func() {
			<-out.matched
			_, _ = w.Write([]byte{3})
		}()
		code, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/prog", "stubborn"}, TTY: true, Stdin: r, Stdout: out})
		_ = w.Close()
		if err != nil || code != 130 {
			t.Errorf("Exec = %d, %v; want exit code 130", code, err)
		}
	})
	t.Run("missing program", func(t *testing.T) {
		for _, tty := range []bool{true, false} {
			_, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/missing"}, TTY: tty})
			var runcErr *CommandError
			if !errors.As(err, &runcErr) || !strings.Contains(runcErr.Text, "/missing") {
				t.Errorf("tty %v: Exec = %v, want a CommandError that names the program", tty, err)
			}
		}
	})
	if left, _ := filepath.Glob(filepath.Join(s.cfg.RunDir, "exec", "*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	exits, err := s.shim.ListExits()
	if err != nil || len(exits) > 0 {
		t.Errorf("exit files left behind: %v, %v", exits, err)
	}
}

// signalWriter buffers its input and closes matched once the input contains text.
type signalWriter struct {
	buf     bytes.Buffer
	text    string
	matched chan struct{}
}

func (w *signalWriter) Write(b []byte) (int, error) {
	had := strings.Contains(w.buf.String(), w.text)
	n, err := w.buf.Write(b)
	if !had && strings.Contains(w.buf.String(), w.text) {
		close(w.matched)
	}
	return n, err
}

// The children of a canceled command are killed later, unless they have exited by then.
func TestCanceledExecKillsChildren(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	for _, tty := range []bool{false, true} {
		s := newFixture(t)
		s.cfg.orphanTimeout = 50 * time.Millisecond
		s.serve()
		id := s.start(s.newSpec("sleep"))
		ctx, cancel := contextWithCancel(t)
		out := &signalWriter{text: "spawned", matched: make(chan struct{})}
		go func() { <-out.matched; cancel() }()
		_, err := s.Exec(ctx, id, container.ExecSpec{Args: []string{"/prog", "spawn", "stubborn", ";", "stubborn"}, Stdout: out, TTY: tty})
		if !errors.Is(err, ctx.Err()) {
			t.Errorf("tty %v: Exec = %v, want context.Canceled", tty, err)
		}
		s.awaitOnlyInit(id)
		if got := s.status(id); got.State != container.Running {
			t.Errorf("tty %v: container: got %+v, want running", tty, got)
		}
	}
}

// An exec command is confined like the container's own process.
func TestExecInheritsConfinement(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	spec := s.newSpec("sleep")
	spec.User = "redis"
	spec.Security.ReadOnlyRoot = true
	spec.Env = []string{"PATH=/", "COLOUR=blue"}
	id := s.start(spec)
	var out bytes.Buffer
	run := func(args ...string) (int, error) {
		out.Reset()
		return s.Exec(t.Context(), id, container.ExecSpec{Args: append([]string{"/prog"}, args...), Stdout: &out, Stderr: &out})
	}
	if code, err := run("id", ";", "env", "COLOUR", ";", "write", "/x", ";", "status", "NoNewPrivs", ";", "status", "Seccomp"); err != nil || code != 0 {
		t.Fatalf("Exec = %d, %v with output %q; want exit code 0", code, err, &out)
	}
	want := "999 998 [44 998]\nblue\nopen /x: read-only file system\nNoNewPrivs 1\nSeccomp 2\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
	out.Reset()
	asOther := container.ExecSpec{Args: []string{"/prog", "id", ";", "pwd", ";", "write", "/x"}, User: "0:log", Dir: "etc", Stdout: &out, Stderr: &out}
	if code, err := s.Exec(t.Context(), id, asOther); err != nil || code != 0 || out.String() != "0 44 [44]\n/etc\nopen /x: read-only file system\n" {
		t.Errorf("as another user: got exit code %d, error %v and output %q, want that user's IDs and a read-only root", code, err, &out)
	}
	if _, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/prog", "id"}, User: "anna"}); err == nil || !strings.Contains(err.Error(), `user "anna" is not in the image's /etc/passwd`) {
		t.Errorf("as an unknown user: got %v, want an error that names the user", err)
	}
	for _, tty := range []bool{false, true} {
		for _, path := range []string{"/no/such", "no-such", "/etc/passwd"} {
			_, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{path}, TTY: tty, Stdout: &out, Stderr: &out})
			if !errors.As(err, new(*container.ProgramError)) {
				t.Errorf("exec of %s, tty %v: got %v, want a ProgramError", path, tty, err)
			}
		}
	}
	if left, _ := os.ReadDir(filepath.Join(s.cfg.RunDir, "exec")); len(left) > 0 {
		t.Errorf("sessions left behind: %v", left)
	}
}
