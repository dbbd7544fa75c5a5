//go:build kernel

package runc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// roleUsers is the "start" role for a Pod with a user namespace.
const roleUsers = "start-users"

// playRole runs the test binary as an agent that will be killed. It starts the requested containers
// and then blocks.
func playRole(role string) {
	dir, killStep := os.Getenv("SKEIN_TEST_DIR"), os.Getenv("SKEIN_TEST_AT")
	s := &fixture{dir: dir, t: roleTB{}}
	cfg := testConfig(s.t, dir)
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.step = func(name string) {
		if name == killStep {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		}
	}
	var err error
	if s.Driver, err = New(cfg); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	ctx := context.Background()
	fmt.Println("ready")
	switch role {
	case "start", roleUsers, "reap":
		if role == "reap" {
			if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
				panic(err)
			}
		}
		for i, script := range strings.Split(os.Getenv("SKEIN_TEST_WORDS"), "|") {
			id := container.ID{Pod: "pod", Name: fmt.Sprintf("c%d", i)}
			spec := s.spec(id, strings.Fields(script)...)
			spec.MessagePath = "/dev/termination-log"
			if err := errors.Join(s.Prepare(ctx, container.Sandbox{Pod: "pod", Hostname: "h", Users: role == roleUsers}), s.Start(ctx, spec)); err != nil {
				fmt.Println(err)
				os.Exit(1)
			}
			fmt.Println("started", id)
		}
	case "exec":
		_, err := s.Exec(ctx, container.ID{Pod: "pod", Name: "c0"}, container.ExecSpec{Args: append([]string{"/prog"}, strings.Fields(os.Getenv("SKEIN_TEST_WORDS"))...), Stdout: os.Stdout})
		fmt.Println(err)
	}
	for role != "reap" {
		_ = syscall.Pause()
	}
	for { // reap every orphan without writing exit files
		if pid, err := unix.Wait4(-1, nil, 0, nil); err != nil {
			_ = sleep(ctx, time.Millisecond)
		} else {
			fmt.Println("reaped", pid)
		}
	}
}

// roleTB implements testing.TB outside a test.
type roleTB struct{ testing.TB }

func (roleTB) Helper() {}
func (roleTB) Fatal(args ...any) {
	fmt.Println(args...)
	os.Exit(1)
}

// A victim is an agent that will be killed.
type victim struct {
	cmd *exec.Cmd
	t   *testing.T
	out *os.File
}

func (s *fixture) victim(t *testing.T, role, script, killStep string) *victim {
	t.Helper()
	r, w, err := os.Pipe()
	s.must(err)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), envRole+"="+role, "SKEIN_TEST_DIR="+s.dir, "SKEIN_TEST_WORDS="+script, "SKEIN_TEST_AT="+killStep)
	cmd.Stdout = w
	cmd.Stderr = os.Stderr
	s.must(cmd.Start())
	_ = w.Close()
	v := &victim{cmd: cmd, t: t, out: r}
	t.Cleanup(func() { v.kill() })
	return v
}

// awaitLine waits until the victim prints a line with the given prefix.
func (v *victim) awaitLine(want string) {
	v.t.Helper()
	var line []byte
	b := make([]byte, 1)
	for {
		if _, err := v.out.Read(b); err != nil {
			v.t.Fatalf("the victim did not print %q: %v", want, err)
		}
		if b[0] != '\n' {
			line = append(line, b[0])
			continue
		}
		if strings.HasPrefix(string(line), want) {
			return
		}
		line = nil
	}
}

func (v *victim) kill() {
	_ = v.cmd.Process.Kill()
	_ = v.cmd.Wait()
	_ = v.out.Close()
}

func TestAdoptContainers(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	v := s.victim(t, "start", "sleep|exit 5|sleep ; exit 6|say early ; sleep ; say late ; exit 7", "")
	for i := range 4 {
		v.awaitLine(fmt.Sprintf("started pod.c%d.0", i))
	}
	id := func(i int) container.ID { return container.ID{Pod: "pod", Name: fmt.Sprintf("c%d", i)} }
	// This driver was opened before the containers were started, so use it only to compute paths.
	pid := func(i int) int {
		var p process
		s.must(readJSON(filepath.Join(s.containerDir(id(i)), processFile), &p))
		return p.PID
	}
	pids := []int{pid(0), pid(1), pid(2), pid(3)}
	v.kill()
	// These two exit while no agent is running.
	for _, i := range []int{2, 3} {
		p := process{}
		s.must(readJSON(filepath.Join(s.containerDir(id(i)), processFile), &p))
		s.await(shim.Dir(s.cfg.ShimDir).LogDir(id(i).String()), func() bool { return s.logContains(id(i), "sleeping") })
		s.must(syscall.Kill(p.PID, syscall.SIGTERM))
		s.await(shim.Dir(s.cfg.ShimDir).Exits(), func() bool { _, err := p.key().Stat(); return err != nil || s.hasExitFile(p) })
	}
	s.open()
	s.serve()
	if got := s.status(id(0)); got.State != container.Running || got.PID != pids[0] || got.Labels["a"] != "label" {
		t.Errorf("running container: got %+v, want pid %d", got, pids[0])
	}
	for i, code := range map[int]int{1: 5, 2: 6, 3: 7} {
		if got := s.exited(id(i)); got.ExitCode != code {
			t.Errorf("%s: %+v, want exit code %d", id(i), got, code)
		}
	}
	if got := strings.Join(s.output(id(3)), " "); got != "early sleeping late" {
		t.Errorf("output across the agent restart = %q, want early, sleeping and late", got)
	}
	s.must(s.Start(t.Context(), s.spec(id(0), "exit", "1")))
	if got := s.status(id(0)); got.PID != pids[0] {
		t.Errorf("a second Start replaced the process: %+v", got)
	}
	s.must(s.Stop(t.Context(), id(0), time.Minute))
	if got := s.status(id(0)); got.ExitCode != 0 {
		t.Errorf("after Stop: got %+v, want exit code 0", got)
	}
}

func (s *fixture) hasExitFile(p process) bool {
	_, err := s.shim.ReadExit(p.PID, p.Start)
	return err == nil
}

func (s *fixture) logContains(id container.ID, text string) bool {
	found := false
	_ = s.shim.ReadLog(s.t.Context(), id.String(), shim.ReadOptions{Tail: -1}, func(l shim.Line) error {
		found = found || string(l.Text) == text
		return nil
	})
	return found
}

// await waits until ready returns true, checking after each change in path.
func (s *fixture) await(path string, ready func() bool) {
	s.t.Helper()
	w, err := shim.NewWatch(path, syscall.IN_CREATE|syscall.IN_MOVED_TO|syscall.IN_MODIFY|syscall.IN_DELETE)
	s.must(err)
	defer w.Close()
	for !ready() {
		s.must(w.Wait(s.t.Context()))
	}
}

func TestAdoptKillsStaleExecs(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c0"}, "sleep"))
	v := s.victim(t, "exec", "stubborn", "")
	v.awaitLine("stubborn")
	group := s.cgroup(id)
	if n := len(s.groups.processes(group)); n < 2 {
		t.Fatalf("got %d processes in the container, want at least 2", n)
	}
	v.kill()
	s.open()
	s.awaitOnlyInit(id)
	if got := s.status(id); got.State != container.Running {
		t.Errorf("container after a canceled Exec: got %+v, want running", got)
	}
}

// If the shim dies, containers are reparented to a process that writes no exit files. Since Linux
// 6.15 the kernel still reports their exit status.
func TestExitStatusWithoutShim(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	v := s.victim(t, "reap", "sleep ; exit 7", "")
	v.awaitLine("started")
	s.open()
	s.serve()
	id := container.ID{Pod: "pod", Name: "c0"}
	s.awaitLine(id, "sleeping")
	s.must(s.instance(id).signal(syscall.SIGTERM))
	want := 7
	if !kernelReportsExits(t) {
		want = -1
	}
	if got := s.exited(id); got.ExitCode != want {
		t.Errorf("%+v, want exit code %d", got, want)
	}
}

// kernelReportsExits reports whether the kernel provides exit statuses through pidfds.
func kernelReportsExits(t *testing.T) bool {
	t.Helper()
	cmd := exec.Command("/bin/true")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	fd, err := unix.PidfdOpen(cmd.Process.Pid, 0)
	if err != nil {
		t.Fatal(err)
	}
	f := os.NewFile(uintptr(fd), "pidfd")
	defer f.Close()
	_ = cmd.Wait()
	_, ok := exitInfo(f)
	return ok
}

// A process from a previous boot must be reported as exited, even if its PID is in use.
func TestAdoptAfterReboot(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c"}, "sleep"))
	path := filepath.Join(s.containerDir(id), processFile)
	var p process
	s.must(readJSON(path, &p))
	p.Boot = "another"
	s.must(writeJSON(path, p, atomicfile.WriteUnsynced))
	s.open()
	if got := s.status(id); got.State != container.Exited || got.ExitCode != -1 || !got.Stale {
		t.Errorf("got %+v, want a stale container with an unknown exit code", got)
	}
	if got := s.status(id).FinishedAt; time.Since(got) > time.Minute {
		t.Errorf("FinishedAt = %v, want a time within the last minute", got)
	}
}

// An exit status that cannot be written to disk is still reported, both by this driver and by the
// next one.
func TestExitReportedWhenDiskIsFull(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep", ";", "exit", "3"))
	s.awaitLine(id, "sleeping")
	away := filepath.Join(s.dir, "away")
	s.must(os.Rename(s.containerDir(id), away)) // makes writes fail
	s.must(s.Stop(t.Context(), id, time.Minute))
	if got := s.status(id); got.ExitCode != 3 {
		t.Errorf("%+v, want exit code 3", got)
	}
	s.must(os.Rename(away, s.containerDir(id)))
	s.open()
	if got := s.status(id); got.ExitCode != 3 {
		t.Errorf("new driver: got %+v, want exit code 3", got)
	}
}

func TestInterruptedRemoveResumes(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	stop := s.serve()
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c"}, "exit", "1"))
	s.exited(id)
	stop()
	// Simulate a driver that was killed after the cleanup, but before removing the directory.
	s.must(s.clear(id))
	s.open()
	if got := s.status(id); got.ExitCode != 1 {
		t.Errorf("got %+v, want exit code 1", got)
	}
	s.must(s.Remove(t.Context(), id))
}

// A power failure or a failing disk can leave files empty. An empty file affects only the container
// or Pod that it belongs to. The other containers keep running, and all containers can be started
// again.
func TestAdoptWithTruncatedFiles(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	stop := s.serve()
	id := func(i int) container.ID {
		return container.ID{Pod: fmt.Sprintf("pod%d", i/3), Name: fmt.Sprintf("c%d", i)}
	}
	const all = 6
	for i := range all {
		s.start(s.spec(id(i), "sleep"))
	}
	before := s.status(id(0)).PID
	stop()
	empty := func(paths ...string) {
		for _, path := range paths {
			s.must(os.Truncate(path, 0))
		}
	}
	empty(filepath.Join(s.containerDir(id(1)), processFile), filepath.Join(s.runcDir(id(1)), "state.json"))
	empty(filepath.Join(s.containerDir(id(2)), specFile))
	empty(filepath.Join(s.containerDir(id(3)), processFile)) // recoverable from runc's state
	empty(filepath.Join(s.podDir("pod1"), sandboxFile))
	s.must(os.RemoveAll(s.runcDir(id(4))))
	empty(filepath.Join(s.containerDir(id(4)), processFile))
	s.open()
	s.serve()
	list, err := s.List(t.Context())
	s.must(err)
	var run []string
	for _, c := range list {
		if c.State == container.Running {
			run = append(run, c.ID.Name)
		}
	}
	if got, want := strings.Join(run, " "), "c0 c3 c5"; got != want {
		t.Errorf("running containers = %s, want %s", got, want)
	}
	if now := s.status(id(0)).PID; now != before {
		t.Errorf("PID changed from %d to %d", before, now)
	}
	for i := range all {
		s.start(s.spec(id(i), "sleep"))
		if got := s.status(id(i)); got.State != container.Running {
			t.Errorf("got %+v, want running", got)
		}
	}
}

// runc's state from a previous boot describes processes that no longer exist, although their PIDs
// may be in use.
func TestAdoptIgnoresRuncStateOfPreviousBoot(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c"}, "sleep"))
	s.must(os.Remove(filepath.Join(s.containerDir(id), processFile)))
	s.must(os.WriteFile(filepath.Join(s.cfg.RunDir, bootFile), nil, 0o600)) // empty, as after a power failure
	s.open()
	if list, err := s.List(t.Context()); err != nil || len(list) > 0 {
		t.Errorf("List = %+v, %v, want none", list, err)
	}
	s.serve()
	s.start(s.spec(id, "sleep"))
	s.open()
	if got := s.status(id); got.State != container.Running {
		t.Errorf("container of this boot: got %+v, want running", got)
	}
}

// After a reboot, a container's old PID may belong to a thread.
func TestAdoptWithPIDReusedByThread(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c"}, "sleep"))
	path := filepath.Join(s.containerDir(id), processFile)
	var p process
	s.must(readJSON(path, &p))
	threads, err := os.ReadDir("/proc/self/task")
	s.must(err)
	for _, e := range threads {
		if tid, err := strconv.Atoi(e.Name()); err == nil && tid != os.Getpid() {
			p.PID = tid
			p.Boot = "another"
		}
	}
	if p.Boot != "another" {
		t.Fatal("the test process has only one thread")
	}
	s.must(writeJSON(path, p, atomicfile.WriteUnsynced))
	s.open()
	if got := s.status(id); got.State != container.Exited || !got.Stale {
		t.Errorf("got %+v, want exited and stale", got)
	}
}

// A write to a FIFO blocks if the disk that holds the FIFO hangs.
func TestOutputPipesAreInMemory(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c"}, "sleep"))
	device := func(path string) uint64 {
		var st unix.Stat_t
		s.must(unix.Stat(path, &st))
		return st.Dev
	}
	for _, fd := range []int{1, 2} {
		pipe := device(fmt.Sprintf("/proc/%d/fd/%d", s.status(id).PID, fd))
		if pipe == device(s.shim.Logs()) || pipe != device(s.shim.Memory()) {
			t.Errorf("descriptor %d is on the disk, want it in the shim's tmpfs", fd)
		}
	}
}

// Older builds kept runc's state on disk. A newer build must still find their containers.
func TestAdoptKeepsOnDiskRuncState(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.must(unmountAll(s.runcRoot()))
	id := s.start(s.newSpec("sleep"))
	s.open()
	s.serve()
	if out, code, err := s.execOutput(id, container.ExecSpec{Args: []string{"/prog", "say", "here"}}); out != "here\n" {
		t.Errorf("exec: got %q, exit code %d, %v", out, code, err)
	}
	s.must(s.Remove(t.Context(), id))
	s.open()
	if !isMountPoint(s.runcRoot()) {
		t.Error("runc's state is still on disk although no containers remain")
	}
}
