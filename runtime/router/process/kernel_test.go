//go:build kernel

package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/net/websocket"

	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/router"
)

func TestConnectionsSurviveCrashAndUpgrade(t *testing.T) {
	n := newNode(t)
	agent := exec.Command("/proc/self/exe", agentCommand, n.dir, n.addr.String(), n.backend.String())
	agent.StdinPipe()
	out, _ := agent.StdoutPipe()
	n.must(agent.Start())
	defer agent.Process.Kill()
	var first int
	_, err := fmt.Fscan(out, &first)
	n.must(err)

	var sockets []*websocket.Conn
	for range 50 {
		sockets = append(sockets, n.openWebSocket())
	}
	progress, stopLoad := n.startLoad()
	check := func(step string) {
		t.Helper()
		progress()
		for _, ws := range sockets {
			if err := echo(ws); err != nil {
				t.Fatalf("WebSocket after %s: %v", step, err)
			}
		}
	}
	check("the start")

	agent.Process.Kill()
	agent.Wait()
	check("the agent's death")

	s, stop := n.supervise(Config{})
	got := n.await(s, Status.Ready)
	want := Status{PID: first, Listeners: []ListenerStatus{{Listener: Listener{Addr: n.addr}, Open: true}}}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })); diff != "" {
		t.Errorf("status after adoption (-want +got):\n%s", diff)
	}
	if config, err := s.Configuration(t.Context()); err != nil || config.Hosts[testHost] == nil {
		t.Errorf("Configuration = %+v, %v; want the adopted one", config, err)
	}
	n.serve(s, 0)
	check("adoption")
	if pid := s.Status().PID; pid != first {
		t.Errorf("the same binary replaced router %d with %d", first, pid)
	}
	_, started := n.requests(s)
	stop()

	upgraded := Config{Program: n.newBinary()}
	s, stop = n.supervise(upgraded)
	second := n.serve(s, first)
	if !slices.Equal(second.Draining, []int{first}) {
		t.Errorf("draining = %v, want [%d]", second.Draining, first)
	}
	check("the upgrade")
	stop()

	s, stop = n.supervise(upgraded)
	if got := n.serve(s, 0); got.PID != second.PID || !slices.Equal(got.Draining, second.Draining) {
		t.Errorf("status after adopting two routers = %+v, want %+v", got, second)
	}
	check("the second adoption")
	total := stopLoad() + uint64(len(sockets))
	for _, ws := range sockets {
		ws.Close()
	}
	n.await(s, func(st Status) bool { return len(st.Draining) == 0 })
	n.poll("the old router to exit", func() bool { return !alive(first) })
	for range 2 { // the totals include the old router, even after an agent restart
		if got, since := n.requests(s); got != total || !since.Equal(started) {
			t.Errorf("%d requests since %v, want %d since %v", got, since, total, started)
		}
		stop()
		s, stop = n.supervise(upgraded)
	}
}

func TestDrainingRouterReceivesUpdates(t *testing.T) {
	n := newNode(t)
	waiting := make(chan string, 10)
	cfg := Config{OnWait: func(backend string) { waiting <- backend }}
	s, stop := n.supervise(cfg)
	first := n.serve(s, 0)
	n.must(s.Apply(t.Context(), &router.Update{Backends: map[string]*router.Backend{testRule.Backend(): {Wakeable: true}}}))
	result := make(chan string, 1)
	go func() {
		name, err := post(oneShot, n.addr)
		result <- fmt.Sprint(name, err)
	}()
	expectWait := func() {
		t.Helper()
		select {
		case got := <-waiting:
			if got != testRule.Backend() {
				t.Errorf("OnWait(%q), want %q", got, testRule.Backend())
			}
		case got := <-result:
			t.Fatalf("the request did not wait: %s", got)
		}
	}
	expectWait()
	stop()

	waiting = make(chan string, 10)
	cfg.Program = n.newBinary()
	s, _ = n.supervise(cfg)
	expectWait() // the new agent learns of the request
	s.SetListeners([]Listener{{Addr: n.addr}})
	n.must(s.Apply(t.Context(), &router.Update{}))
	n.await(s, func(st Status) bool { return slices.Contains(st.Draining, first.PID) })
	n.must(s.Apply(t.Context(), endpoints(startBackend(t, "v2"))))
	if got := <-result; got != "v2<nil>" {
		t.Errorf("response = %s, want v2", got)
	}
}

func TestFlushWaitsForDrainingRouter(t *testing.T) {
	n := newNode(t)
	s, stop := n.supervise(Config{})
	old := n.serve(s, 0)
	ws := n.openWebSocket() // keeps the old router running
	stop()
	s, _ = n.supervise(Config{Program: n.newBinary()})
	n.serve(s, old.PID)

	n.must(syscall.Kill(old.PID, syscall.SIGSTOP))
	n.poll("the router to stop", func() bool {
		return !slices.ContainsFunc(procStatus(t, old.PID), func(thread map[string]string) bool {
			return thread["State"] != "T (stopped)"
		})
	})
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := s.Flush(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Flush with a stopped router = %v, want a timeout", err)
	}

	n.must(syscall.Kill(old.PID, syscall.SIGCONT))
	n.must(s.Flush(t.Context()))
	n.must(echo(ws))
}

func TestOldestDrainingRouterIsStopped(t *testing.T) {
	n := newNode(t)
	s, _ := n.supervise(Config{})
	var sockets []*websocket.Conn
	var routers []int
	for range maxDraining + 1 {
		pid := n.serve(s, 0).PID
		sockets = append(sockets, n.openWebSocket())
		routers = append(routers, pid)
		s.SetListeners(nil)
		n.await(s, func(st Status) bool { return slices.Contains(st.Draining, pid) })
		n.expectRefused(n.addr)
	}
	n.await(s, func(st Status) bool { return slices.Equal(st.Draining, routers[1:]) })
	for i, ws := range sockets {
		if err := echo(ws); (err != nil) != (i == 0) {
			t.Errorf("WebSocket of router %d: err = %v, want an error only for router 0", i, err)
		}
		ws.Close()
	}
	n.await(s, func(st Status) bool { return len(st.Draining) == 0 })
	if _, err := s.Stats(t.Context()); !errors.Is(err, ErrNotRunning) {
		t.Errorf("Stats = %v, want ErrNotRunning", err)
	}
}

func TestFailedUpgradeKeepsOldRouter(t *testing.T) {
	n := newNode(t)
	s, stop := n.supervise(Config{})
	first := n.serve(s, 0)
	stop()
	s, _ = n.supervise(Config{Program: "/bin/false"})
	n.serve(s, 0)
	got := n.await(s, func(st Status) bool { return st.Error != "" })
	if got.PID != first.PID || !got.Ready() {
		t.Errorf("status = %+v, want router %d to keep serving", got, first.PID)
	}
	n.must(s.Apply(t.Context(), endpoints(startBackend(t, "v2"))))
	n.expect(n.addr, "v2")
}

func TestRouterIsRestarted(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGTERM, syscall.SIGQUIT} {
		t.Run(sig.String(), func(t *testing.T) {
			n := newNode(t)
			var cfg Config
			if sig == syscall.SIGSTOP {
				cfg.pingInterval = 400 * time.Millisecond
			}
			s, _ := n.supervise(cfg)
			first := n.serve(s, 0)
			n.must(s.Apply(t.Context(), endpoints(startBackend(t, "v2"))))
			n.expect(n.addr, "v2")
			_, started := n.requests(s)

			n.must(syscall.Kill(first.PID, sig))
			if sig == syscall.SIGSTOP {
				n.poll("the router to stop", func() bool { return procStatus(t, first.PID)[0]["State"] == "T (stopped)" })
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				if err := s.Apply(ctx, &router.Update{}); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Apply to a stopped router = %v, want a timeout", err)
				}
			} else {
				n.poll("the router to exit", func() bool { return !alive(first.PID) })
			}
			n.expect(n.addr, "v2") // waits in the socket's queue
			n.await(s, func(st Status) bool { return st.Ready() && st.PID != first.PID && st.Restarts == 1 })
			if got, since := n.requests(s); got != 2 || !since.Equal(started) {
				t.Errorf("%d requests since %v, want 2 since %v", got, since, started)
			}
			if log := readAll(t, n.dir, RouterLog, -1); sig == syscall.SIGQUIT && !strings.Contains(log, "goroutine ") {
				t.Errorf("the log has no stack trace:\n%s", log)
			}
		})
	}
}

func TestAdoptedRouterIsRestartedWithItsConfiguration(t *testing.T) {
	n := newNode(t)
	s, stop := n.supervise(Config{})
	first := n.serve(s, 0)
	stop()
	s, _ = n.supervise(Config{})
	n.await(s, Status.Ready)
	n.must(syscall.Kill(first.PID, syscall.SIGKILL))
	n.await(s, func(st Status) bool { return st.Ready() && st.PID != first.PID })
	n.expect(n.addr, "v1")
}

func TestHungRouterIsNotAdopted(t *testing.T) {
	n := newNode(t)
	s, stop := n.supervise(Config{})
	first := n.serve(s, 0)
	stop()
	n.must(syscall.Kill(first.PID, syscall.SIGSTOP))
	s, _ = n.supervise(Config{pingInterval: 400 * time.Millisecond})
	n.poll("the hung router to be killed", func() bool { return !alive(first.PID) })
	n.serve(s, first.PID)
	n.expect(n.addr, "v1")
}

func TestRouterSurvivesUnknownRequests(t *testing.T) {
	n := newNode(t)
	s, _ := n.supervise(Config{})
	first := n.serve(s, 0)
	for _, body := range []string{`{"op":"new"}`, `{"op":"apply"}`, `{"op":"apply","update":{"hosts":1}}`} {
		s.mu.Lock()
		wait := s.broadcast(frame{body: []byte(body)})
		s.mu.Unlock()
		if err := wait(t.Context()); err == nil {
			t.Errorf("request %s succeeded, want an error", body)
		}
	}
	n.expect(n.addr, "v1")
	if got := s.Status(); got.PID != first.PID {
		t.Errorf("status = %+v, want router %d", got, first.PID)
	}
}

func TestListeners(t *testing.T) {
	n := newNode(t)
	s, _ := n.supervise(Config{})
	first := n.serve(s, 0)
	ws := n.openWebSocket()

	busy := newAddr()
	other, err := net.Listen("tcp", busy.String())
	n.must(err)
	defer other.Close()
	s.SetListeners([]Listener{
		{Addr: netip.AddrPortFrom(netip.IPv4Unspecified(), busy.Port())},
		{Addr: netip.MustParseAddrPort("198.51.100.1:443"), TLS: true}, // not assigned to the node
	})
	st := n.await(s, func(st Status) bool { return len(st.Listeners) == 2 })
	if l := st.Listeners[0]; l.Open || !strings.Contains(l.Error, fmt.Sprintf("(process %d)", os.Getpid())) || st.Ready() {
		t.Errorf("status of a port in use = %+v, want this process as its owner", l)
	}
	if l := st.Listeners[1]; !l.Open {
		t.Errorf("status of an unassigned address = %+v, want open", l)
	}
	n.expectRefused(n.addr)

	other.Close()
	n.await(s, Status.Ready)
	n.expect(busy, "v1")

	s.SetListeners([]Listener{{Addr: busy}}) // conflicts with the wildcard that it replaces
	st = n.await(s, func(st Status) bool { return len(st.Listeners) == 1 && st.Ready() })
	n.expect(busy, "v1")
	if err := echo(ws); err != nil || st.PID != first.PID {
		t.Errorf("after changing listeners: router %d, WebSocket error %v; want router %d", st.PID, err, first.PID)
	}
}

// procStatus returns the fields of /proc/PID/task/*/status.
func procStatus(t *testing.T, pid int) []map[string]string {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	var threads []map[string]string
	for _, file := range files {
		text, _ := os.ReadFile(file)
		fields := map[string]string{}
		for line := range strings.Lines(string(text)) {
			key, value, _ := strings.Cut(line, ":")
			fields[key] = strings.Join(strings.Fields(value), " ")
		}
		threads = append(threads, fields)
	}
	if len(threads) == 0 {
		t.Fatalf("process %d does not exist", pid)
	}
	return threads
}

func TestRouterIsUnprivileged(t *testing.T) {
	n := newNode(t)
	parent := fmt.Sprintf("/skein-router-test-%d", os.Getpid())
	t.Cleanup(func() { cgroupfs.Remove(parent) })
	inherited, err := syscall.Open("/", syscall.O_RDONLY, 0)
	n.must(err)
	defer syscall.Close(inherited)
	s, _ := n.supervise(Config{Program: n.newBinary(), CgroupParent: parent})
	t.Cleanup(func() { s.Stop(context.Background()) })
	pid := n.serve(s, 0).PID
	n.expect(n.addr, "v1")

	ids := fmt.Sprint(UID, UID, UID, UID)
	none := "0000000000000000"
	want := map[string]string{"Uid": ids, "Gid": ids, "Groups": "", "NoNewPrivs": "1", "CapPrm": none, "CapEff": none, "CapAmb": none}
	for _, thread := range procStatus(t, pid) {
		for key, value := range want {
			if thread[key] != value {
				t.Errorf("thread %s: %s = %q, want %q", thread["Pid"], key, thread[key], value)
			}
		}
	}
	proc := fmt.Sprintf("/proc/%d/", pid)
	for file, want := range map[string]string{"comm": processName + "\n", "cgroup": parent + "/router\n"} {
		if got, err := os.ReadFile(proc + file); !strings.Contains(string(got), want) {
			t.Errorf("%s = %q, %v; want %q", file, got, err, want)
		}
	}
	if info, err := os.Stat(proc + "mem"); err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		t.Errorf("the process is dumpable: its /proc files do not belong to root (%v)", err)
	}
	if env, err := os.ReadFile(proc + "environ"); err != nil || len(env) > 0 {
		t.Errorf("environment = %q, %v; want none", env, err)
	}
	for _, dir := range []string{"root/", "cwd/"} {
		if entries, err := os.ReadDir(proc + dir); err != nil || len(entries) > 0 {
			t.Errorf("%s has %v, %v; want an empty directory", dir, entries, err)
		}
	}
	fds, _ := filepath.Glob(proc + "fd/*")
	for _, fd := range fds {
		if info, err := os.Stat(fd); err == nil && info.IsDir() {
			t.Errorf("%s is a directory, through which the router could leave its root", fd)
		}
	}
}

func TestStop(t *testing.T) {
	for _, running := range []bool{true, false} {
		t.Run(fmt.Sprint("running=", running), func(t *testing.T) {
			n := newNode(t)
			s, stop := n.supervise(Config{})
			pid := n.serve(s, 0).PID
			n.openWebSocket()
			if !running {
				stop()
				s = NewSupervisor(Config{Dir: n.dir})
			}
			n.must(s.Stop(t.Context()))
			if alive(pid) {
				t.Error("the router is still running")
			}
			n.expectRefused(n.addr)
		})
	}
}

func TestAccessLog(t *testing.T) {
	n := newNode(t)
	s, stop := n.supervise(Config{})
	n.serve(s, 0)
	n.must(s.Apply(t.Context(), &router.Update{Settings: &router.Settings{AccessLog: true}}))
	stop() // the router logs without an agent
	n.expect(n.addr, "v1")
	n.poll("the request to be logged", func() bool { return strings.Contains(readAll(t, n.dir, AccessLog, -1), testHost) })
}
