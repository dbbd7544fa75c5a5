//go:build kernel

package runc

import (
	"context"
	"errors"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// An outputBuffer collects output and lets a test wait for a substring.
type outputBuffer struct {
	mu      sync.Mutex
	text    strings.Builder
	written chan struct{}
}

func newOutputBuffer() *outputBuffer { return &outputBuffer{written: make(chan struct{}, 1)} }

func (e *outputBuffer) Write(b []byte) (int, error) {
	e.mu.Lock()
	e.text.Write(b)
	e.mu.Unlock()
	select {
	case e.written <- struct{}{}:
	default:
	}
	return len(b), nil
}

func (e *outputBuffer) String() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.text.String()
}

func (e *outputBuffer) await(t *testing.T, text string) {
	t.Helper()
	limit := time.After(20 * time.Second)
	for !strings.Contains(e.String(), text) {
		select {
		case <-e.written:
		case <-limit:
			t.Fatalf("timed out waiting for %q, got %q", text, e)
		}
	}
}

// An attachClient is a client attached to a container.
type attachClient struct {
	*outputBuffer
	t      *testing.T
	stdin  *io.PipeWriter
	sizes  chan container.Size
	detach context.CancelFunc
	done   chan error
	code   int
}

func (s *fixture) attach(t *testing.T, id container.ID) *attachClient {
	t.Helper()
	r, w := io.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	a := &attachClient{outputBuffer: newOutputBuffer(), t: t, stdin: w, sizes: make(chan container.Size), detach: cancel, done: make(chan error, 1)}
	d := s.Driver
	go func() {
		var err error
		a.code, err = d.Attach(ctx, id, container.AttachSpec{Stdin: r, Stdout: a, Stderr: a, Resize: a.sizes, Replay: true})
		_ = r.Close()
		a.done <- err
	}()
	return a
}

func (a *attachClient) send(text string) {
	a.t.Helper()
	if _, err := io.WriteString(a.stdin, text); err != nil {
		a.t.Fatal(err)
	}
}

// A container's terminal survives an agent restart and a shim reload.
func TestTerminalSurvivesRestarts(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	stop := s.serve()
	spec := s.newSpec("size", "1", ";", "lines", ";", "exit", "5")
	spec.TTY = true
	spec.Stdin = true
	id := s.start(spec)
	first := s.attach(t, id)
	first.await(t, "ready\r\n")
	first.sizes <- container.Size{Columns: 133, Rows: 44}
	first.await(t, "133 44 true\r\n")
	first.send("one\n")
	first.await(t, "got one\r\n")
	first.detach()
	if err := <-first.done; !errors.Is(err, context.Canceled) {
		t.Errorf("detach: got %v, want context.Canceled", err)
	}

	stop() // otherwise both drivers would wait for the exit, and one would remove the exit file
	s.open()
	s.serve()
	second := s.attach(t, id)
	second.send("two\n")
	second.await(t, "got two\r\n")

	pid, err := shim.ReadPID(shim.Dir(s.cfg.ShimDir).ShimPID())
	s.must(err)
	before, err := os.Stat(s.shim.Features())
	s.must(err)
	s.must(syscall.Kill(pid, syscall.SIGHUP)) // makes the shim re-execute itself
	s.await(s.cfg.ShimDir, func() bool {
		now, err := os.Stat(s.shim.Features())
		return err == nil && !os.SameFile(before, now)
	})
	third := s.attach(t, id)
	third.send("three\n")
	third.await(t, "got three\r\n")
	second.await(t, "got three\r\n") // other attached clients see it too
	if !strings.Contains(third.String(), "got one\r\n") {
		t.Errorf("replayed output = %q, want the earlier lines", third)
	}
	third.send("\x04") // ^D
	for _, a := range []*attachClient{second, third} {
		if err := <-a.done; err != nil || a.code != 5 {
			t.Errorf("Attach = %d, %v; want exit code 5", a.code, err)
		}
	}
	if got := s.output(id); len(got) == 0 || strings.TrimSpace(got[0]) != "ready" {
		t.Errorf("log = %q, want it to start with ready", got)
	}
}

// Detaching leaks no goroutines or descriptors.
func TestAttachDoesNotLeak(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	spec := s.newSpec("lines")
	spec.Stdin = true
	id := s.start(spec)
	count := func() (goroutines, files int) {
		entries, _ := os.ReadDir("/proc/self/fd")
		return runtime.NumGoroutine(), len(entries)
	}
	try := func() {
		a := s.attach(t, id)
		a.send("x\n")
		a.await(t, "got x")
		a.detach()
		<-a.done
		_ = a.stdin.Close()
	}
	try()
	goroutines, files := count()
	for range 10 {
		try()
	}
	for limit := time.Now().Add(10 * time.Second); ; runtime.Gosched() {
		g, f := count()
		if g <= goroutines && f <= files {
			return
		}
		if time.Now().After(limit) {
			t.Fatalf("got %d goroutines and %d descriptors, want at most %d and %d", g, f, goroutines, files)
		}
	}
}
