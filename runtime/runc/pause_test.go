//go:build kernel

package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

const shared = "shared"

// prepareShared prepares a Pod whose containers share a PID namespace.
func (s *fixture) prepareShared() {
	s.t.Helper()
	s.must(s.Prepare(s.t.Context(), container.Sandbox{Pod: shared, Hostname: shared, SharePIDs: true}))
}

func (s *fixture) startShared(name string, attempt int, args ...string) container.ID {
	s.t.Helper()
	id := container.ID{Pod: shared, Name: name, Attempt: attempt}
	s.must(s.Start(s.t.Context(), s.spec(id, args...)))
	return id
}

func (s *fixture) run(id container.ID, args ...string) string {
	s.t.Helper()
	var out strings.Builder
	if _, err := s.Exec(s.t.Context(), id, container.ExecSpec{Args: append([]string{"/prog"}, args...), Stdout: &out, Stderr: &out}); err != nil {
		s.t.Fatal(err)
	}
	return strings.TrimSpace(out.String())
}

// eventually polls until ready returns true, and fails the test with msg on timeout.
func (s *fixture) eventually(msg string, ready func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !ready(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatal(msg)
		}
	}
}

func TestSharedPIDNamespace(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.prepareShared()
	a := s.startShared("a", 0, "pid", ";", "say", "up", ";", "sleep")
	b := s.startShared("b", 0, "say", "up", ";", "sleep")
	s.awaitLine(a, "up")
	s.awaitLine(b, "up")
	if first := s.awaitLine(a, "pid"); first == "pid 1" {
		t.Error("a container runs as PID 1")
	}
	visible := strings.Split(s.run(a, "ps"), "\n")
	slices.Sort(visible)
	if want := []string{"/hold hold", "/prog pid ; say up ; sleep", "/prog say up ; sleep"}; !slices.Equal(visible, want) {
		t.Errorf("visible processes = %q, want %q", visible, want)
	}
	// A container exits and leaves a child behind. The child is killed, and the other containers
	// are not.
	c := s.startShared("c", 0, "spawn", "sleep", ";", "exit", "3")
	if got := s.exited(c); got.ExitCode != 3 {
		t.Errorf("got %+v, want exit code 3", got)
	}
	if out := s.output(c); len(out) == 0 || !strings.HasPrefix(out[0], "spawned") {
		t.Errorf("got output %q, want spawned", out)
	}
	s.eventually("the container's child is still running", func() bool { return len(s.groups.processes(s.cgroup(c))) == 0 })
	restarted := s.startShared("c", 1, "namespace", "pid", ";", "exit", "0")
	if got := s.output(restarted); len(got) != 1 || got[0] != s.run(b, "namespace", "pid") {
		t.Errorf("the restarted container is in %q, want %q", got, s.run(b, "namespace", "pid"))
	}
	// The pause process reaps orphans.
	s.run(a, "spawn", "spawn", "exit", "0")
	p, ok := s.pauseProcess(shared)
	if !ok {
		t.Fatal("the Pod has no pause process")
	}
	s.eventually("zombies were not reaped", func() bool { return !slices.ContainsFunc(s.children(p.PID), isZombie) })
	// Stopping a container sends its stop signal and stops only its own processes.
	s.must(s.Stop(t.Context(), a, 10*time.Second))
	if got := s.status(a); got.ExitCode != 0 {
		t.Errorf("after Stop: got %+v, want exit code 0", got)
	}
	if s.status(b).State != container.Running {
		t.Error("the other container was stopped too")
	}
	s.must(s.RemoveSandbox(t.Context(), shared))
	s.eventually("the pause process is still running", func() bool { _, err := p.key().Stat(); return err != nil }) // wait until it is reaped
}

// children returns the PIDs of a process's children.
func (s *fixture) children(pid int) []int {
	var out []int
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	for _, f := range strings.Fields(string(text)) {
		var n int
		if _, err := fmt.Sscan(f, &n); err == nil {
			out = append(out, n)
		}
	}
	return out
}

func isZombie(pid int) bool {
	stat, err := shim.ReadStat(pid)
	return err == nil && stat.State == 'Z'
}

// No signal from a container terminates the pause process, and containers cannot use the pause
// process to reach the host.
func TestPauseProcessIsProtected(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.prepareShared()
	a := s.startShared("a", 0, "say", "up", ";", "sleep")
	s.awaitLine(a, "up")
	for n := 1; n <= 64; n++ {
		if n == int(syscall.SIGCHLD) || n == int(syscall.SIGSTOP) || n == int(syscall.SIGCONT) || n == 32 || n == 33 { // 32 and 33 are reserved by the C library
			continue
		}
		s.run(a, "kill", fmt.Sprint(n), "1")
	}
	if _, ok := s.pauseProcess(shared); !ok {
		t.Fatal("a signal terminated the pause process")
	}
	for _, path := range []string{"/proc/1/environ", "/proc/1/root/hold", "/proc/1/mem", "/proc/1/exe"} {
		if got := s.run(a, "open", "r", path); !strings.Contains(got, "permission denied") {
			t.Errorf("opening %s printed %q, want permission denied", path, got)
		}
	}
	same := s.spec(container.ID{Pod: shared, Name: "same"}, "open", "r", "/proc/1/root/hold", ";", "open", "r", "/proc/1/mem")
	same.User = fmt.Sprint(pauseUser)
	s.must(s.Start(t.Context(), same))
	for _, line := range s.output(same.ID) {
		if !strings.Contains(line, "permission denied") {
			t.Errorf("as the same user: got %s, want permission denied", line)
		}
	}
	p, _ := s.pauseProcess(shared)
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID))
	s.must(err)
	for _, want := range []string{"CapPrm:\t0000000000000000", "CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2", "Uid:\t65535"} {
		if !strings.Contains(string(stat), want) {
			t.Errorf("the status of the pause process lacks %q", want)
		}
	}
}

// Killing the pause process kills all containers. The next start creates a new pause process.
func TestKilledPauseProcessIsReplaced(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.prepareShared()
	a, b := s.startShared("a", 0, "stubborn"), s.startShared("b", 0, "sleep")
	s.awaitLine(a, "stubborn")
	old, _ := s.pauseProcess(shared)
	s.must(unix.Kill(old.PID, unix.SIGKILL))
	for _, id := range []container.ID{a, b} {
		if got := s.exited(id); got.Signal != int(syscall.SIGKILL) {
			t.Errorf("%s: got %+v, want SIGKILL", id, got)
		}
	}
	c, d := s.startShared("a", 1, "say", "up", ";", "sleep"), s.startShared("b", 1, "sleep")
	s.awaitLine(c, "up")
	current, ok := s.pauseProcess(shared)
	if !ok || current.key() == old.key() || s.run(c, "namespace", "pid") != s.run(d, "namespace", "pid") {
		t.Errorf("got pause process (running %v) %+v, want a replacement for %+v", ok, current, old)
	}
}

// An expired lease kills the pause process together with the containers. A start under a new lease
// creates a new pause process.
func TestLeaseKillsPauseProcess(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.prepareShared()
	a := s.startShared("a", 0, "stubborn")
	s.awaitLine(a, "stubborn")
	old, _ := s.pauseProcess(shared)
	start := s.SinceBoot()
	s.must(s.Lease(t.Context(), shared, start+100*time.Millisecond, start+200*time.Millisecond))
	if got := s.exited(a); got.Signal != int(syscall.SIGKILL) || !got.LeaseLost {
		t.Errorf("got %+v, want SIGKILL and LeaseLost", got)
	}
	start = s.SinceBoot()
	s.must(s.Lease(t.Context(), shared, start+time.Hour, start+2*time.Hour))
	restarted := s.startShared("a", 1, "say", "up", ";", "sleep")
	s.awaitLine(restarted, "up")
	if current, ok := s.pauseProcess(shared); !ok || current.key() == old.key() {
		t.Errorf("got pause process %+v (running %v), want a replacement for %+v", current, ok, old)
	}
}

// A restarted agent adopts a Pod that shares PIDs, and kills only the exec commands of its
// predecessor.
func TestAdoptSharedPIDNamespace(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	stop := s.serve()
	s.prepareShared()
	a := s.startShared("a", 0, "spawn", "spawn", "sleep", ";", "say", "up", ";", "sleep") // the grandchild is reparented to the pause process
	s.awaitLine(a, "up")
	before, _ := s.pauseProcess(shared)
	s.eventually("the orphan was not reparented to the pause process", func() bool { return len(s.children(before.PID)) == 1 })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := s.Exec(ctx, a, container.ExecSpec{Args: []string{"/prog", "stubborn"}, Stdout: &strings.Builder{}, Stderr: &strings.Builder{}})
		done <- err
	}()
	first := s.Driver
	s.eventually("the exec command did not start", func() bool { return len(s.execPIDs()) == 1 })
	stop()
	s.open()
	s.serve()
	<-done // the command is killed, so Exec returns with or without an error
	if first == s.Driver {
		t.Fatal("the driver was not replaced")
	}
	if got := s.status(a); got.State != container.Running {
		t.Fatalf("after adoption: got %+v, want running", got)
	}
	after, ok := s.pauseProcess(shared)
	if !ok || after.key() != before.key() || len(s.children(after.PID)) != 1 {
		t.Errorf("got pause process %+v, want %+v; children %v", after, before, s.children(after.PID))
	}
	b := s.startShared("b", 0, "sleep")
	if s.run(a, "namespace", "pid") != s.run(b, "namespace", "pid") {
		t.Error("a new container is in a different PID namespace")
	}
	s.eventually("the exec command is still running", func() bool { return len(s.groups.processes(s.cgroup(a))) == 2 })
}

// A start that is interrupted at any step leaves nothing behind, and the next start succeeds.
func TestInterruptedPauseStart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	for _, failAt := range []string{"holder", "held"} {
		s := newFixture(t)
		s.prepareShared()
		spec := s.spec(container.ID{Pod: shared, Name: "a"}, "sleep")
		s.cfg.step = func(step string) {
			if step == failAt {
				panic(failAt)
			}
		}
		func() {
			defer func() { _ = recover() }()
			_ = s.Start(t.Context(), spec)
			t.Errorf("step %s was not reached", failAt)
		}()
		s.open()
		s.serve()
		s.must(s.Start(t.Context(), spec))
		if _, ok := s.pauseProcess(shared); !ok {
			t.Error("the Pod has no pause process")
		}
	}
}

func TestHostNamespacesRequirePermission(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	hostNS := func(kind string) string {
		link, err := os.Readlink("/proc/self/ns/" + kind)
		s.must(err)
		return link
	}
	for kind, sandbox := range map[string]container.Sandbox{
		"pid": {Pod: "pod", Hostname: "h", HostPIDs: true}, "ipc": {Pod: "pod", Hostname: "h", HostIPC: true},
	} {
		s.must(s.RemoveSandbox(t.Context(), "pod"))
		s.must(s.Prepare(t.Context(), sandbox))
		spec := s.newSpec("namespace", kind, ";", "spawn", "sleep", ";", "exit", "0")
		if err := s.Start(t.Context(), spec); !errors.Is(err, container.ErrNotAllowed) {
			t.Errorf("%s without permission: got %v, want ErrNotAllowed", kind, err)
		}
		spec.Security.Allowed.Privileged = true
		s.must(s.Start(t.Context(), spec))
		out := s.output(spec.ID)
		if len(out) < 2 || out[0] != hostNS(kind) {
			t.Errorf("%s: got %q, want the host's namespace %s", kind, out, hostNS(kind))
		}
		s.eventually("the container's child is still running", func() bool { return len(s.groups.processes(s.cgroup(spec.ID))) == 0 })
	}
}
