package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// binary is the path of the shim, built for these tests with the release flags.
var binary string

func TestMain(m *testing.M) {
	if role := os.Getenv("SKEEPER_TEST_ROLE"); role != "" {
		playRole(role)
		return
	}
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "skeeper")
		if err != nil {
			panic(err)
		}
		defer os.RemoveAll(dir)
		binary = filepath.Join(dir, "skeeper")
		build := exec.Command("go", "build", "-ldflags", "-s -w", "-o", binary, ".")
		build.Stderr = os.Stderr
		if err := build.Run(); err != nil {
			fmt.Fprintln(os.Stderr, "build the shim:", err)
			return 1
		}
		return m.Run()
	}())
}

// playRole runs the test binary as a shim's agent. It reports its start on a FIFO and exits on
// SIGTERM.
func playRole(role string) {
	dir := os.Getenv("SKEEPER_TEST_DIR")
	report := func(text string) {
		f, err := os.OpenFile(filepath.Join(dir, "reports"), os.O_WRONLY, 0) // a FIFO
		if err == nil {
			fmt.Fprintln(f, text)
			_ = f.Close()
		}
	}
	switch role {
	case "counter":
		countForever(os.Getenv("SKEEPER_TEST_GROUP"), os.Getenv("SKEEPER_TEST_COUNTS"))
	case "agent":
		report(fmt.Sprintf("agent %d", os.Getpid()))
		pauseForever()
	case "misconfigured", "removed":
		report(fmt.Sprintf("agent %d", os.Getpid()))
		os.Exit(map[string]int{"misconfigured": shim.ExitUsage, "removed": shim.ExitRemoved}[role])
	case "heartbeat":
		beat := shim.TakeHeartbeat()
		if err := beat(); err != nil {
			panic(err)
		}
		report(fmt.Sprintf("agent %d", os.Getpid()))
		pauseForever()
	case "orphans":
		// Each shell exits immediately, which orphans its background child.
		for _, script := range []string{"exit 7", "exec sh -c 'kill -9 $$'", "exit 0"} {
			out, err := exec.Command("sh", "-c", "(read x < "+dir+"/go; "+script+") >/dev/null 2>&1 & echo $!").Output()
			if err != nil {
				panic(err)
			}
			report("orphan " + strings.TrimSpace(string(out)))
		}
		report(fmt.Sprintf("agent %d", os.Getpid()))
		pauseForever()
	}
}

// pauseForever blocks until a signal kills the process. The runtime's own signals interrupt pause.
func pauseForever() {
	for {
		_ = syscall.Pause()
	}
}

// A fixture is a shim, its directory and the FIFO on which its agent reports.
type fixture struct {
	t       *testing.T
	dir     shim.Dir
	role    string
	env     []string // added to the shim's environment
	reports *bufio.Scanner
	cmd     *exec.Cmd
}

func newFixture(t *testing.T, role string) *fixture {
	t.Helper()
	s := &fixture{t: t, dir: shim.Dir(t.TempDir()), role: role}
	reports := filepath.Join(string(s.dir), "reports")
	if err := syscall.Mkfifo(reports, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(reports, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	s.reports = bufio.NewScanner(f)
	return s
}

func (s *fixture) start() {
	s.t.Helper()
	s.cmd = exec.Command(binary, string(s.dir), "--", os.Args[0])
	s.cmd.Env = append(shim.Environ(), "SKEEPER_TEST_ROLE="+s.role, "SKEEPER_TEST_DIR="+string(s.dir))
	s.cmd.Env = append(s.cmd.Env, s.env...)
	s.cmd.Stderr = os.Stderr
	if err := s.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	cmd := s.cmd
	s.t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
	})
}

// expect reads the agent's next report, which must be word and a number, and returns the number.
func (s *fixture) expect(word string) int {
	s.t.Helper()
	if !s.reports.Scan() {
		s.t.Fatalf("no more reports from the agent: %v", s.reports.Err())
	}
	var n int
	if _, err := fmt.Sscanf(s.reports.Text(), word+" %d", &n); err != nil {
		s.t.Fatalf("the agent reported %q, want %q", s.reports.Text(), word)
	}
	// The shim writes the PID file after it has started the agent, so wait for the file. Agents
	// with the roles misconfigured and removed exit immediately, so the file may already be gone.
	if word == "agent" && s.role != "misconfigured" && s.role != "removed" {
		s.await(string(s.dir), func() bool { pid, _ := shim.ReadPID(s.dir.AgentPID()); return pid == n })
	}
	return n
}

// await waits until ready returns true, checking after each change in path.
func (s *fixture) await(path string, ready func() bool) {
	s.t.Helper()
	w, err := shim.NewWatch(path, syscall.IN_CREATE|syscall.IN_MOVED_TO|syscall.IN_DELETE|syscall.IN_MODIFY)
	if err != nil {
		s.t.Fatal(err)
	}
	defer w.Close()
	for !ready() {
		if err := w.Wait(s.t.Context()); err != nil {
			s.t.Fatal(err)
		}
	}
}

func TestFatalAgentExitStopsShim(t *testing.T) {
	t.Parallel()
	for role, want := range map[string]int{"misconfigured": 2, "removed": shim.ExitRemoved} {
		t.Run(role, func(t *testing.T) {
			s := newFixture(t, role)
			s.start()
			s.expect("agent")
			state, err := s.cmd.Process.Wait()
			if err != nil || state.ExitCode() != want {
				t.Errorf("the shim exited with %v, %v, want exit code %d", state, err, want)
			}
			if _, err := os.Stat(s.dir.ShimPID()); err == nil {
				t.Error("the PID file was not removed")
			}
		})
	}
}

func TestAgentIsRestarted(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	first := s.expect("agent")
	if got, err := shim.ReadPID(s.dir.ShimPID()); err != nil || got != s.cmd.Process.Pid {
		t.Errorf("keeper.pid = %d, %v; want %d", got, err, s.cmd.Process.Pid)
	}
	start := time.Now()
	_ = syscall.Kill(first, syscall.SIGKILL)
	second := s.expect("agent")
	t.Logf("restarted after %v", time.Since(start))
	_ = syscall.Kill(second, syscall.SIGKILL)
	if third := s.expect("agent"); third == second || third == first {
		t.Errorf("the third agent has the PID of an earlier one")
	}
}

func TestHoldFileDelaysRestart(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	first := s.expect("agent")
	if err := os.WriteFile(s.dir.Hold(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_ = syscall.Kill(first, syscall.SIGKILL)
	s.await(string(s.dir), func() bool { return !exists(s.dir.AgentPID()) })
	if err := os.Remove(s.dir.Hold()); err != nil {
		t.Fatal(err)
	}
	if second := s.expect("agent"); second == first {
		t.Error("got the PID of the killed agent")
	}
}

func TestHoldOfEarlierBootIsIgnored(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	if err := s.dir.Create(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(s.dir.Hold(), []byte("1 1 another-boot\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	s.start()
	s.expect("agent")
}

func TestTermStopsAgentThenShim(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	agent, err := shim.Find(s.expect("agent"))
	if err != nil {
		t.Fatal(err)
	}
	_ = s.cmd.Process.Signal(syscall.SIGTERM)
	if err := s.cmd.Wait(); err != nil {
		t.Errorf("unexpected shim exit: %v", err)
	}
	if _, err := agent.Stat(); err == nil {
		t.Error("the agent is still running")
	}
	for _, path := range []string{s.dir.AgentPID(), s.dir.ShimPID(), s.dir.AgentState()} {
		if exists(path) {
			t.Errorf("%s was left behind", path)
		}
	}
}

func TestAbortedShimDiesOfSignal(t *testing.T) {
	t.Setenv(shim.TracebackEnv, "single") // set by an operator; Go uses the first value in the environment
	s := newFixture(t, "agent")
	s.start()
	agent := s.expect("agent")
	_ = s.cmd.Process.Signal(syscall.SIGABRT)
	err := s.cmd.Wait()
	var exit *exec.ExitError
	if !errors.As(err, &exit) {
		t.Fatalf("unexpected shim exit: %v", err)
	}
	status, ok := exit.Sys().(syscall.WaitStatus)
	if !ok || !status.Signaled() || status.Signal() != syscall.SIGABRT {
		t.Errorf("the shim exited with %v, want SIGABRT; a service manager would misread an exit code", err)
	}
	_ = syscall.Kill(agent, syscall.SIGKILL)
}

func TestOrphanExitsAreRecorded(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "orphans")
	release := filepath.Join(string(s.dir), "go")
	if err := syscall.Mkfifo(release, 0o600); err != nil {
		t.Fatal(err)
	}
	s.start()
	var orphans []shim.Process
	for range 3 {
		p, err := shim.Find(s.expect("orphan"))
		if err != nil {
			t.Fatal(err)
		}
		orphans = append(orphans, p)
	}
	s.expect("agent")
	// A re-executed shim keeps its children, including the agent.
	agent, err := shim.ReadPID(s.dir.AgentPID())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(s.dir.ShimPID()); err != nil {
		t.Fatal(err)
	}
	_ = s.cmd.Process.Signal(syscall.SIGHUP)
	s.await(string(s.dir), func() bool { return exists(s.dir.ShimPID()) })
	f, err := os.OpenFile(release, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	_, _ = f.WriteString("\n\n\n")
	for i, want := range []struct{ code, signal int }{{7, 0}, {137, 9}, {0, 0}} {
		var got shim.Exit
		s.await(s.dir.Exits(), func() bool {
			got, err = s.dir.ReadExit(orphans[i].PID, orphans[i].Start)
			return err == nil
		})
		if got.Code() != want.code || got.Signal() != want.signal {
			t.Errorf("orphan %d: code %d, signal %d; want %d, %d", i, got.Code(), got.Signal(), want.code, want.signal)
		}
		if time.Since(got.Time) > time.Minute {
			t.Errorf("orphan %d has exit time %v, want a time within the last minute", i, got.Time)
		}
	}
	if got, err := shim.ReadPID(s.dir.AgentPID()); err != nil || got != agent {
		t.Errorf("agent %d, %v; want %d as before the reload", got, err, agent)
	}
	_ = syscall.Kill(agent, syscall.SIGKILL)
	for range 3 {
		s.expect("orphan")
	}
	if next := s.expect("agent"); next == agent {
		t.Error("got the PID of the killed agent")
	}
}

func TestNewShimStopsOrphanedAgent(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	agent, err := shim.Find(s.expect("agent"))
	if err != nil {
		t.Fatal(err)
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	s.start()
	if next := s.expect("agent"); next == agent.PID {
		t.Error("got the PID of the killed agent")
	}
	if stat, err := agent.Stat(); err == nil && stat.State != 'Z' {
		t.Error("two agents are running")
	}
}

func TestDirectoryLock(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	s.expect("agent")
	out, err := exec.Command(binary, string(s.dir), "--", "/bin/true").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "another shim") {
		t.Errorf("second shim: got %v, %s, want a lock error", err, out)
	}
}

// countForever is the process of a testPod. It joins the cgroup and appends to a file forever.
func countForever(group, counts string) {
	if err := os.WriteFile(group+"/cgroup.procs", fmt.Append(nil, os.Getpid()), 0o644); err != nil {
		panic(err)
	}
	f, err := os.OpenFile(counts, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		panic(err)
	}
	for {
		_, _ = f.WriteString("\n")
		time.Sleep(2 * time.Millisecond)
	}
}
