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

// serverPID returns the PID of the resident process, starting it if necessary.
func (s *fixture) serverPID() int {
	s.t.Helper()
	pid, err := s.server.Ensure()
	s.must(err)
	return pid
}

// resident returns the path of the resident program.
func (s *fixture) resident() string { return sealedPath(s.cfg.Resident) }

// killServer kills the resident process and waits for it to exit.
func (s *fixture) killServer() {
	s.t.Helper()
	p, err := shim.Find(s.serverPID())
	s.must(err)
	f, err := openPidfd(p)
	s.must(err)
	defer f.Close()
	s.must(unix.Kill(p.PID, unix.SIGKILL))
	s.must(awaitPidfd(s.t.Context(), f))
}

// parent returns the parent PID of a container's init process.
func (s *fixture) parent(id container.ID) int {
	s.t.Helper()
	stat, err := shim.ReadStat(s.status(id).PID)
	s.must(err)
	return stat.Parent
}

func TestResidentStartsManyContainers(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	server := s.serverPID()
	a, b := s.start(s.newSpec("sleep", ";", "exit", "3")), s.start(s.newSpec("sleep", ";", "exit", "4"))
	if s.parent(a) != server || s.parent(b) != server {
		t.Errorf("got parents %d and %d, want %d", s.parent(a), s.parent(b), server)
	}
	for _, root := range s.groups.roots {
		text, err := os.ReadFile(filepath.Join(root, s.cfg.CgroupParent, "cgroup.procs"))
		s.must(ignoreMissing(err))
		if strings.Contains("\n"+string(text), "\n"+strconv.Itoa(server)+"\n") {
			t.Errorf("the server is in the containers' cgroup under %s", root)
		}
	}
	for id, code := range map[container.ID]int{a: 3, b: 4} {
		s.awaitLine(id, "sleeping")
		s.must(s.Stop(t.Context(), id, time.Minute))
		if got := s.status(id); got.ExitCode != code {
			t.Errorf("%s: %+v, want exit code %d", id, got, code)
		}
	}
	if got := s.serverPID(); got != server {
		t.Errorf("got server %d, want %d", got, server)
	}
}

// When the server dies, its children are reparented to the shim.
func TestExitStatusSurvivesServerDeath(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	t.Run("while the container runs", func(t *testing.T) {
		s := newFixture(t)
		s.serve()
		id := s.start(s.newSpec("sleep", ";", "exit", "7"))
		s.awaitLine(id, "sleeping")
		s.killServer()
		next := s.start(s.newSpec("exit", "6")) // started by a separate runc
		s.must(s.Stop(t.Context(), id, time.Minute))
		if got := s.status(id); got.ExitCode != 7 {
			t.Errorf("got %+v, want exit code 7", got)
		}
		if got := s.exited(next); got.ExitCode != 6 {
			t.Errorf("next container: got %+v, want exit code 6", got)
		}
		newServer := s.serverPID()
		if id := s.start(s.newSpec("sleep")); s.parent(id) != newServer {
			t.Errorf("got parent %d, want the new server %d", s.parent(id), newServer)
		}
	})
	t.Run("during exec", func(t *testing.T) {
		s := newFixture(t)
		s.serve()
		id := s.start(s.newSpec("sleep"))
		out := &signalWriter{text: "got", matched: make(chan struct{})}
		r, w := io.Pipe()
		go func() {
			_, _ = w.Write([]byte("one\n"))
			<-out.matched
			for pidFiles := []string(nil); len(pidFiles) == 0; time.Sleep(time.Millisecond) { // the command cannot be found until its PID file exists
				pidFiles, _ = filepath.Glob(filepath.Join(s.cfg.RunDir, "exec", "*", "pid"))
			}
			s.killServer()
			_, _ = w.Write([]byte("two\n"))
			_ = w.Close()
		}()
		code, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/prog", "lines", ";", "exit", "9"}, Stdin: r, Stdout: out})
		if got := out.buf.String(); err != nil || code != 9 || got != "got one\ngot two\n" {
			t.Errorf("Exec = %d, %v with output %q; want exit code 9 and both lines", code, err, got)
		}
	})
	for _, killAt := range []string{"ended", "written"} {
		t.Run("at step "+killAt, func(t *testing.T) {
			s := newFixture(t)
			killed := make(chan struct{})
			s.server.SetStep(func(step string) {
				if step == killAt {
					s.killServer()
					close(killed)
				}
			})
			s.serve()
			id := s.start(s.newSpec("exit", "7"))
			if got := s.exited(id); got.ExitCode != 7 {
				t.Errorf("got %+v, want exit code 7", got)
			}
			<-killed
		})
		t.Run("at step "+killAt+" with the agent", func(t *testing.T) {
			s := newFixture(t)
			v := s.victim(t, "start", "exit 7", killAt)
			_ = v.cmd.Wait()
			s.open()
			s.serve()
			if got := s.exited(container.ID{Pod: "pod", Name: "c0"}); got.ExitCode != 7 {
				t.Errorf("got %+v, want exit code 7", got)
			}
		})
	}
}

// A start succeeds even if the server is killed while handling it, as can happen when an idle
// server is stopped.
func TestStartSurvivesServerDeath(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	pid := s.serverPID()
	s.must(unix.Kill(pid, unix.SIGSTOP)) // it receives the request but does not process it
	go func() {
		for s.server.Calls() == 0 {
			_ = sleep(t.Context(), time.Millisecond)
		}
		s.killServer()
	}()
	if id := s.start(s.newSpec("sleep")); s.status(id).State != container.Running {
		t.Errorf("got %+v, want running", s.status(id))
	}
	s.serverPID()
	id := s.start(s.newSpec("sleep", ";", "exit", "5"))
	s.awaitLine(id, "sleeping")
	s.server.DismissIdle()
	s.must(s.Stop(t.Context(), id, time.Minute))
	if got := s.status(id); got.ExitCode != 5 {
		t.Errorf("got %+v, want exit code 5", got)
	}
}

// Canceling the context aborts a hung start, and kills the server if necessary.
func TestCancelHungStart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.must(unix.Kill(s.serverPID(), unix.SIGSTOP))
	ctx, cancel := contextWithCancel(t)
	go func() {
		for s.server.Calls() == 0 {
			_ = sleep(t.Context(), time.Millisecond)
		}
		cancel()
	}()
	spec := s.newSpec("sleep")
	s.prepare("pod")
	if err := s.Start(ctx, spec); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled Start: got %v, want context.Canceled", err)
	}
	s.must(s.Start(t.Context(), spec))

	// Canceling an exec does not kill the server. If the command starts later, it is killed.
	server := s.serverPID()
	s.must(unix.Kill(server, unix.SIGSTOP))
	ctx, cancel = contextWithCancel(t)
	go func() {
		for s.server.Calls() == 0 {
			_ = sleep(t.Context(), time.Millisecond)
		}
		cancel()
	}()
	if _, err := s.Exec(ctx, spec.ID, container.ExecSpec{Args: []string{"/prog", "stubborn"}}); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled Exec: got %v, want context.Canceled", err)
	}
	s.must(unix.Kill(server, unix.SIGCONT))
	s.start(s.newSpec("exit", "0")) // processed after the exec
	s.awaitOnlyInit(spec.ID)
	if got := s.serverPID(); got != server {
		t.Errorf("server changed from %d to %d", server, got)
	}
}

// The agent raises its own timer slack, and older builds also raised the shim's. Containers must
// get the default timer slack regardless.
func TestContainersHaveDefaultTimerSlack(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.must(server.RelaxTimers())
	s.serve()
	const want = "50000" // the kernel's default
	for mode, program := range map[string]string{"resident process": s.resident(), "separate runc": ""} {
		s.server.SetProgram(program)
		id := s.start(s.newSpec("sleep"))
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/timerslack_ns", s.status(id).PID))
		s.must(err)
		if got := strings.TrimSpace(string(text)); got != want {
			t.Errorf("%s: container timer slack = %s ns, want %s", mode, got, want)
		}
		var out strings.Builder
		_, err = s.Exec(t.Context(), id, container.ExecSpec{Args: []string{"/prog", "read", "/proc/self/timerslack_ns"}, Stdout: &out})
		s.must(err)
		if got := strings.TrimSpace(out.String()); got != want {
			t.Errorf("%s: exec timer slack = %s ns, want %s", mode, got, want)
		}
	}
}

// BenchmarkServer alternates between the resident process and one runc per container. It reports
// the latency of each call and the CPU time of all processes, including those in the container.
func BenchmarkServer(b *testing.B) {
	s := newFixture(b)
	s.serve()
	s.prepare("pod")
	spent := processorTime(b, s)
	target := s.start(s.newSpec("sleep"))
	modes := map[string]string{"resident": s.resident(), "each": ""}
	type totals struct{ took, spent time.Duration }
	sums := map[string]*totals{}
	measure := func(name string, do func()) {
		if sums[name] == nil {
			sums[name] = &totals{}
		}
		before := spent()
		start := time.Now()
		do()
		sums[name].took += time.Since(start)
		sums[name].spent += spent() - before
	}
	n := 0
	for b.Loop() {
		n++
		for mode, program := range modes {
			s.server.SetProgram(program)
			spec := s.spec(container.ID{Pod: "pod", Name: mode, Attempt: n}, "exit", "0")
			measure("start-"+mode, func() { s.must(s.Start(b.Context(), spec)) })
			measure("end-"+mode, func() {
				s.exited(spec.ID)
				s.must(s.Remove(b.Context(), spec.ID))
			})
			measure("exec-"+mode, func() {
				if code, err := s.Exec(b.Context(), target, container.ExecSpec{Args: []string{"/prog", "exit", "0"}}); err != nil || code != 0 {
					b.Fatalf("Exec = %d, %v; want exit code 0", code, err)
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

// processorTime returns a function that reads the CPU time of this process and everything it starts
// from now on.
func processorTime(b *testing.B, s *fixture) func() time.Duration {
	b.Helper()
	if s.groups.unified {
		b.Skip("a cgroup v2 with children cannot hold processes, so their total CPU time cannot be measured")
	}
	group := filepath.Join(s.groups.mountPoints["cpuacct"], filepath.Dir(s.cfg.CgroupParent))
	s.must(os.MkdirAll(group, 0o755))
	s.must(os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0))
	b.Cleanup(func() {
		s.must(os.WriteFile(filepath.Join(s.groups.mountPoints["cpuacct"], "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0))
	})
	return func() time.Duration {
		text, err := os.ReadFile(filepath.Join(group, "cpuacct.usage"))
		s.must(err)
		n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		s.must(err)
		return time.Duration(n)
	}
}
