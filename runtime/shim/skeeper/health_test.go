package main

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/shim"
)

// A manager is a fake service manager.
type manager struct {
	t    *testing.T
	conn *net.UnixConn
}

func (s *fixture) newManager() *manager {
	t := s.t
	t.Helper()
	path := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	s.env = append(s.env, notifySocket+"="+path)
	return &manager{t: t, conn: conn}
}

// expect reads datagrams until one contains line, and returns it.
func (m *manager) expect(line string) string {
	m.t.Helper()
	_ = m.conn.SetReadDeadline(time.Now().Add(30 * time.Second))
	buf := make([]byte, 4096)
	for {
		n, err := m.conn.Read(buf)
		if err != nil {
			m.t.Fatalf("wait for %q: %v", line, err)
		}
		if slices.Contains(strings.Split(string(buf[:n]), "\n"), line) {
			return string(buf[:n])
		}
	}
}

func TestNotifiesServiceManager(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "heartbeat")
	m := s.newManager()
	s.start()
	m.expect("READY=1")
	agent := s.expect("agent")
	if ready, err := shim.ReadPID(s.dir.AgentReady()); err != nil || ready != agent {
		t.Errorf("agent.ready = %d, %v; want %d", ready, err, agent)
	}
	m.expect("WATCHDOG=1")
	_ = s.cmd.Process.Signal(syscall.SIGTERM)
	m.expect("STOPPING=1")
	if err := s.cmd.Wait(); err != nil {
		t.Errorf("unexpected shim exit: %v", err)
	}
	if exists(s.dir.AgentReady()) {
		t.Error("agent.ready was not removed")
	}
}

func TestAgentWithoutHeartbeatIsNotReady(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	m := s.newManager()
	s.start()
	s.expect("agent")
	if text := m.expect("WATCHDOG=1"); strings.Contains(text, "READY") {
		t.Errorf("unexpected notification %q", text)
	}
	if exists(s.dir.AgentReady()) {
		t.Error("the agent is ready without a heartbeat")
	}
}

// The service manager's variables are meant for the shim. A container runtime under the agent would
// act on them.
func TestAgentEnvOmitsServiceManager(t *testing.T) {
	t.Setenv(notifySocket, "/nowhere")
	t.Setenv("WATCHDOG_USEC", "30000000")
	t.Setenv("KEPT", "1")
	env := strings.Join(agentEnv(), "\n")
	if strings.Contains(env, notifySocket) || strings.Contains(env, "WATCHDOG") || !strings.Contains(env, "KEPT=1") {
		t.Errorf("got agent environment:\n%s\nwant KEPT and no service manager variables", env)
	}
}

func TestReplaceChangesShimAndAgent(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "heartbeat")
	m := s.newManager()
	s.start()
	m.expect("READY=1")
	old := s.expect("agent")
	// The new build is another file, executed in the same process.
	next := filepath.Join(t.TempDir(), "skeeper")
	s.must(os.Link(binary, next)) // executing a fresh copy can fail with ETXTBSY while other tests fork
	argv := []string{next, string(s.dir), "--", os.Args[0]}
	if err := atomicfile.WriteUnsynced(s.dir.Reload(), []byte(strings.Join(argv, "\x00"))); err != nil {
		t.Fatal(err)
	}
	if got, err := s.dir.ReloadArgs(); err != nil || !slices.Equal(got, argv) {
		t.Errorf("ReloadArgs = %q, %v; want %q", got, err, argv)
	}
	ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
	defer stop()
	if err := s.dir.Replace(ctx); err != nil {
		t.Fatal(err)
	}
	m.expect("RELOADING=1")
	m.expect("READY=1")
	if next := s.expect("agent"); next == old {
		t.Error("the agent was not restarted")
	}
	if exe, err := os.Readlink("/proc/" + strconv.Itoa(s.cmd.Process.Pid) + "/exe"); err != nil || exe != next {
		t.Errorf("shim executable = %s, %v; want %s", exe, err, next)
	}
}

// If the new build cannot be executed, the shim and the agent keep running.
func TestFailedReloadChangesNothing(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "heartbeat")
	m := s.newManager()
	s.start()
	m.expect("READY=1")
	old := s.expect("agent")
	if err := atomicfile.WriteUnsynced(s.dir.Reload(), []byte("/nonexistent")); err != nil {
		t.Fatal(err)
	}
	_ = s.cmd.Process.Signal(syscall.SIGHUP)
	if text := m.expect("READY=1"); !strings.Contains(text, "reload failed") {
		t.Errorf("unexpected notification %q", text)
	}
	if got, err := shim.ReadPID(s.dir.AgentPID()); err != nil || got != old {
		t.Errorf("agent %d, %v; want %d", got, err, old)
	}
}

func TestReplaceWithoutShim(t *testing.T) {
	t.Parallel()
	dir := shim.Dir(t.TempDir())
	if err := dir.Replace(t.Context()); err == nil || !strings.Contains(err.Error(), "no shim") {
		t.Errorf("Replace = %v, want an error that no shim is running", err)
	}
}

func TestSilentAgentIsKilled(t *testing.T) {
	t.Parallel()
	ago := func(d time.Duration) time.Time { return time.Now().Add(-d) }
	for _, c := range []struct {
		name       string
		health     health
		wantKilled bool
	}{
		{"healthy", health{last: ago(time.Second), lastCheck: ago(checkInterval)}, false},
		{"no heartbeat yet", health{lastCheck: ago(checkInterval)}, false},
		{"silent", health{last: ago(heartbeatTimeout + time.Second), lastCheck: ago(checkInterval)}, true},
		{"silent during a late check", health{last: ago(heartbeatTimeout + time.Second), lastCheck: ago(time.Minute)}, false},
		{"asked to stop", health{last: ago(heartbeatTimeout + time.Second), stopRequested: ago(time.Second), lastCheck: ago(checkInterval)}, false},
		{"does not stop", health{stopRequested: ago(stopTimeout + time.Second), lastCheck: ago(checkInterval)}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sleep", "100")
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			_ = cmd.Process.Signal(syscall.SIGSTOP) // simulate a hung agent
			s := supervisor{agent: cmd.Process.Pid, health: &c.health}
			s.checkHealth()
			if !c.wantKilled {
				_ = cmd.Process.Signal(syscall.SIGTERM)
				_ = cmd.Process.Signal(syscall.SIGCONT)
			}
			_ = cmd.Wait()
			got := cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL
			if got != c.wantKilled {
				t.Errorf("killed: %v, want %v", got, c.wantKilled)
			}
		})
	}
}
