//go:build kernel

package runc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/runc/server"
	"github.com/skein-dev/skein/runtime/shim"
)

// serverPID is the runc that stays, which is started if there is none.
func (s *scene) serverPID() int {
	s.t.Helper()
	pid, err := s.server.Ensure()
	s.must(err)
	return pid
}

// resident returns the path of the resident program.
func (s *scene) resident() string { return sealedPath(s.cfg.Resident) }

// killServer kills it, and waits until it is gone.
func (s *scene) killServer() {
	s.t.Helper()
	p, err := shim.Find(s.serverPID())
	s.must(err)
	f, err := openPidfd(p)
	s.must(err)
	defer f.Close()
	s.must(unix.Kill(p.PID, unix.SIGKILL))
	s.must(awaitPidfd(s.t.Context(), f))
}

// parent is the parent of a container's first process.
func (s *scene) parent(id container.ID) int {
	s.t.Helper()
	stat, err := shim.ReadStat(s.status(id).PID)
	s.must(err)
	return stat.Parent
}

func TestOneRuncStartsManyContainers(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	server := s.serverPID()
	a, b := s.start(s.one("sleep", ";", "exit", "3")), s.start(s.one("sleep", ";", "exit", "4"))
	if s.parent(a) != server || s.parent(b) != server {
		t.Errorf("their parents are %d and %d, want %d", s.parent(a), s.parent(b), server)
	}
	for _, root := range s.groups.roots {
		text, err := os.ReadFile(filepath.Join(root, s.cfg.CgroupParent, "cgroup.procs"))
		s.must(ignoreMissing(err))
		if strings.Contains("\n"+string(text), "\n"+strconv.Itoa(server)+"\n") {
			t.Errorf("it is in a group of containers, below %s", root)
		}
	}
	for id, code := range map[container.ID]int{a: 3, b: 4} {
		s.heard(id, "sleeping")
		s.must(s.Stop(t.Context(), id, time.Minute))
		if got := s.status(id); got.ExitCode != code {
			t.Errorf("%s: %+v, want exit code %d", id, got, code)
		}
	}
	if got := s.serverPID(); got != server {
		t.Errorf("another has taken its place: %d, not %d", got, server)
	}
}

// Whatever a server leaves is the shim's.
func TestNoExitIsLostWithTheServer(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	t.Run("while the container runs", func(t *testing.T) {
		s := newScene(t)
		s.serve()
		id := s.start(s.one("sleep", ";", "exit", "7"))
		s.heard(id, "sleeping")
		s.killServer()
		next := s.start(s.one("exit", "6")) // by a runc of its own
		s.must(s.Stop(t.Context(), id, time.Minute))
		if got := s.status(id); got.ExitCode != 7 {
			t.Errorf("%+v, want exit code 7", got)
		}
		if got := s.exited(next); got.ExitCode != 6 {
			t.Errorf("the next: %+v, want exit code 6", got)
		}
		again := s.serverPID()
		if id := s.start(s.one("sleep")); s.parent(id) != again {
			t.Errorf("the parent is %d, want the next server, %d", s.parent(id), again)
		}
	})
	t.Run("while a program runs in it", func(t *testing.T) {
		s := newScene(t)
		s.serve()
		id := s.start(s.one("sleep"))
		out := &tellsWhen{text: "got", said: make(chan struct{})}
		r, w := io.Pipe()
		go func() {
			_, _ = w.Write([]byte("one\n"))
			<-out.said
			for noted := []string(nil); len(noted) == 0; time.Sleep(time.Millisecond) { // before that nobody could find the program
				noted, _ = filepath.Glob(filepath.Join(s.cfg.RunDir, "exec", "*", "pid"))
			}
			s.killServer()
			_, _ = w.Write([]byte("two\n"))
			_ = w.Close()
		}()
		code, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/prog", "lines", ";", "exit", "9"}, Stdin: r, Stdout: out})
		if got := out.buf.String(); err != nil || code != 9 || got != "got one\ngot two\n" {
			t.Errorf("exit code %d, %v, wrote %q", code, err, got)
		}
	})
	for _, at := range []string{"ended", "written"} {
		t.Run("when the end is "+at, func(t *testing.T) {
			s := newScene(t)
			killed := make(chan struct{})
			s.server.SetStep(func(now string) {
				if now == at {
					s.killServer()
					close(killed)
				}
			})
			s.serve()
			id := s.start(s.one("exit", "7"))
			if got := s.exited(id); got.ExitCode != 7 {
				t.Errorf("%+v, want exit code 7", got)
			}
			<-killed
		})
		t.Run("when the end is "+at+", and with the agent", func(t *testing.T) {
			s := newScene(t)
			v := s.victim(t, "start", "exit 7", at)
			_ = v.cmd.Wait()
			s.open()
			s.serve()
			if got := s.exited(container.ID{Pod: "pod", Name: "c0"}); got.ExitCode != 7 {
				t.Errorf("%+v, want exit code 7", got)
			}
		})
	}
}

// A server that is killed over a start, as one that is let go when it has nothing to
// do, costs no container.
func TestAContainerStartsThoughTheServerEnds(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	pid := s.serverPID()
	s.must(unix.Kill(pid, unix.SIGSTOP)) // so that it has the request, and does not get to it
	go func() {
		for s.server.Calls() == 0 {
			_ = pause(t.Context(), time.Millisecond)
		}
		s.killServer()
	}()
	if id := s.start(s.one("sleep")); s.status(id).State != container.Running {
		t.Errorf("%+v, want it running", s.status(id))
	}
	s.serverPID()
	id := s.start(s.one("sleep", ";", "exit", "5"))
	s.heard(id, "sleeping")
	s.server.DismissIdle()
	s.must(s.Stop(t.Context(), id, time.Minute))
	if got := s.status(id); got.ExitCode != 5 {
		t.Errorf("%+v, want exit code 5", got)
	}
}

// A start that hangs ends with its context, and takes the server along if need be.
func TestAStartThatHangsCanBeGivenUp(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	s.must(unix.Kill(s.serverPID(), unix.SIGSTOP))
	ctx, cancel := contextWithCancel(t)
	go func() {
		for s.server.Calls() == 0 {
			_ = pause(t.Context(), time.Millisecond)
		}
		cancel()
	}()
	spec := s.one("sleep")
	s.prepare("pod")
	if err := s.Start(ctx, spec); !errors.Is(err, context.Canceled) {
		t.Errorf("given up: %v", err)
	}
	s.must(s.Start(t.Context(), spec))

	// A program inside is given up alone, and is killed should it yet start.
	server := s.serverPID()
	s.must(unix.Kill(server, unix.SIGSTOP))
	ctx, cancel = contextWithCancel(t)
	go func() {
		for s.server.Calls() == 0 {
			_ = pause(t.Context(), time.Millisecond)
		}
		cancel()
	}()
	if _, err := s.Exec(ctx, spec.ID, container.ExecSpec{Args: []string{"/prog", "stubborn"}}); !errors.Is(err, context.Canceled) {
		t.Errorf("a program given up: %v", err)
	}
	s.must(unix.Kill(server, unix.SIGCONT))
	s.start(s.one("exit", "0")) // after it
	s.awaitAlone(spec.ID)
	if got := s.serverPID(); got != server {
		t.Errorf("the server was %d and is %d", server, got)
	}
}

// The agent raises its own timer slack, and older builds raised the shim's. Containers have the default.
func TestTimersOfContainersAreExact(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.must(server.RelaxTimers())
	s.serve()
	const want = "50000" // the kernel's own
	for way, program := range map[string]string{"one runc for all": s.resident(), "one for each": ""} {
		s.server.SetProgram(program)
		id := s.start(s.one("sleep"))
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/timerslack_ns", s.status(id).PID))
		s.must(err)
		if got := strings.TrimSpace(string(text)); got != want {
			t.Errorf("%s: the timers of a container are late by %s ns, want %s", way, got, want)
		}
		var said strings.Builder
		_, err = s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/prog", "read", "/proc/self/timerslack_ns"}, Stdout: &said})
		s.must(err)
		if got := strings.TrimSpace(said.String()); got != want {
			t.Errorf("%s: the timers of a program inside are late by %s ns, want %s", way, got, want)
		}
	}
}

// BenchmarkServer compares a runc that stays with one for each container, by turns:
// the processor time of all processes, the container's own included, and how long a
// call takes.
func BenchmarkServer(b *testing.B) {
	s := newScene(b)
	s.serve()
	s.prepare("pod")
	spent := processorTime(b, s)
	inside := s.start(s.one("sleep"))
	ways := map[string]string{"stays": s.resident(), "each": ""}
	type figure struct{ took, spent time.Duration }
	sums := map[string]*figure{}
	measure := func(name string, do func()) {
		if sums[name] == nil {
			sums[name] = &figure{}
		}
		before, begin := spent(), time.Now()
		do()
		sums[name].took += time.Since(begin)
		sums[name].spent += spent() - before
	}
	n := 0
	for b.Loop() {
		n++
		for way, program := range ways {
			s.server.SetProgram(program)
			spec := s.spec(container.ID{Pod: "pod", Name: way, Attempt: n}, "exit", "0")
			measure("start-"+way, func() { s.must(s.Start(b.Context(), spec)) })
			measure("end-"+way, func() {
				s.exited(spec.ID)
				s.must(s.Remove(b.Context(), spec.ID))
			})
			measure("exec-"+way, func() {
				if code, err := s.Exec(b.Context(), inside, container.ExecSpec{Args: []string{"/prog", "exit", "0"}}); err != nil || code != 0 {
					b.Fatal(code, err)
				}
			})
		}
	}
	for name, f := range sums {
		b.ReportMetric(float64(f.took.Microseconds())/1000/float64(n), name+"-ms")
		b.ReportMetric(float64(f.spent.Microseconds())/1000/float64(n), name+"-cpu-ms")
	}
	b.ReportMetric(0, "ns/op")
}

// processorTime has all that is started from here on counted.
func processorTime(b *testing.B, s *scene) func() time.Duration {
	b.Helper()
	if s.groups.unified {
		b.Skip("a group of cgroup v2 that has groups holds no processes, so nothing counts them all")
	}
	group := filepath.Join(s.groups.of["cpuacct"], filepath.Dir(s.cfg.CgroupParent))
	s.must(os.MkdirAll(group, 0o755))
	s.must(os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0))
	b.Cleanup(func() {
		s.must(os.WriteFile(filepath.Join(s.groups.of["cpuacct"], "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0))
	})
	return func() time.Duration {
		text, err := os.ReadFile(filepath.Join(group, "cpuacct.usage"))
		s.must(err)
		n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		s.must(err)
		return time.Duration(n)
	}
}
