//go:build lab

package labtest

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const shell = `
apiVersion: v1
kind: Pod
metadata: {name: shell}
spec:
  terminationGracePeriodSeconds: 1
  restartPolicy: Never
  containers:
  - {name: c, image: "skein/demo:v1", args: [echo], stdin: true, tty: true}
`

// ttySession is a skein command that runs on a pseudo-terminal.
type ttySession struct {
	l        *lab
	cmd      *exec.Cmd
	master   *os.File
	lines    *bufio.Reader
	watchdog *time.Timer
}

// startTTY runs skein on a pseudo-terminal.
func (l *lab) startTTY(args ...string) *ttySession {
	l.Helper()
	master, slave, err := openPTY()
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(func() { _ = master.Close() })
	s := &ttySession{l: l, cmd: l.command("skein", args...), master: master, lines: bufio.NewReader(master)}
	s.cmd.Stdin = slave
	s.cmd.Stdout = slave
	s.cmd.Stderr = slave
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := s.cmd.Start(); err != nil {
		l.Fatal(err)
	}
	_ = slave.Close()
	s.watchdog = time.AfterFunc(40*time.Second, func() { _ = s.cmd.Process.Kill() })
	return s
}

// expectLine reads until it finds the line want.
func (s *ttySession) expectLine(want string) {
	s.l.Helper()
	for {
		line, err := s.lines.ReadString('\n')
		if strings.TrimSpace(line) == want {
			return
		}
		if err != nil {
			s.l.Fatalf("did not read %q: %v", want, err)
		}
	}
}

func (s *ttySession) send(keys string) {
	s.l.Helper()
	if _, err := s.master.WriteString(keys); err != nil {
		s.l.Fatal(err)
	}
}

// wait waits for the command to exit and returns its exit code.
func (s *ttySession) wait() int {
	s.l.Helper()
	go func() { _, _ = io.Copy(io.Discard, s.lines) }()
	err := s.cmd.Wait()
	s.watchdog.Stop()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		s.l.Fatal(err)
	}
	return s.cmd.ProcessState.ExitCode()
}

func TestAttachSurvivesAgentRestart(t *testing.T) {
	l := startLab(t, 2)
	l.apply(shell, "--timeout", "20s")
	before := l.pod("shell")
	const greeting = "If you don't see a prompt, press Enter. Press Ctrl-P Ctrl-Q to detach."
	first := l.startTTY("attach", "-it", "shell")
	first.expectLine(greeting)
	first.send("one\n")
	first.expectLine("got one")
	second := l.startTTY("attach", "-it", "shell")
	second.expectLine(greeting)
	second.send("two\n")
	first.expectLine("got two") // both sessions are attached
	second.expectLine("got two")
	second.send("\x10\x11")
	if code := second.wait(); code != 0 {
		t.Errorf("exit code after detaching = %d, want 0", code)
	}
	node := before.Spec.NodeName
	l.lab("stop", node)
	if code := first.wait(); code != 255 {
		t.Errorf("exit code after the agent died = %d, want 255", code)
	}
	l.lab("start", node)
	l.awaitNode(recoveryTimeout, node, "True AgentReady")
	third := l.startTTY("attach", "-it", "shell")
	third.expectLine(greeting)
	third.send("three\n")
	third.expectLine("got three")
	after := l.pod("shell")
	if a, b := before.Status.ContainerStatuses[0].ContainerID, after.Status.ContainerStatuses[0].ContainerID; a != b {
		t.Errorf("container ID changed to %s from %s", b, a)
	}
	third.send("\x04") // EOF on the program's input
	if code := third.wait(); code != 5 {
		t.Errorf("attached until exit: got exit code %d, want the program's 5", code)
	}
	contains(l, "logs", l.skein("logs", "shell"), "got one", "got two", "got three")
}

func TestCopyFilesToAndFromContainer(t *testing.T) {
	l := startLab(t, 2)
	runWeb(l, "2")
	dir := t.TempDir()
	noise := make([]byte, 20<<20)
	_, _ = rand.Read(noise)
	for name, data := range map[string][]byte{"tree/a": []byte("a\x00\xff\n"), "tree/sub/noise": noise} {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, data, 0o640)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("a", filepath.Join(dir, "tree/link")); err != nil {
		t.Fatal(err)
	}
	for _, p := range l.pods("app=web") { // one Pod is on the node that serves the request, and one is on another node
		l.skein("cp", filepath.Join(dir, "tree"), p.Name+":/dev/shm/tree")
		back := filepath.Join(dir, "back-"+p.Name)
		l.skein("cp", p.Name+":/dev/shm/tree", back)
		if out, err := exec.Command("diff", "-r", "--no-dereference", filepath.Join(dir, "tree"), back).CombinedOutput(); err != nil {
			t.Errorf("%s on %s: %v\n%s", p.Name, p.Spec.NodeName, err, out)
		}
		info, err := os.Stat(filepath.Join(back, "a"))
		if err != nil || info.Mode() != 0o640 {
			t.Errorf("stat the file copied from %s: got %v, %v; want mode 0640", p.Name, info, err)
		}
		l.expectError(1, "permission denied", "cp", filepath.Join(dir, "tree/a"), p.Name+":/etc/a")
		l.expectError(1, "does not exist in the container", "cp", p.Name+":/no/such", back+"2")
	}
}

func TestPortForwardLargeTransfer(t *testing.T) {
	l := startLab(t, 2)
	l.skein("image", "import", visitor(t))
	l.skein("run", "back", "--image", "visitor:1", "--replicas", "2", "--timeout", "30s", "--", "back", ":7000")
	for _, p := range l.pods("app=back") {
		cmd := l.command("skein", "port-forward", p.Name, ":7000", ":7001")
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		watchdog := time.AfterFunc(60*time.Second, func() { _ = cmd.Process.Kill() })
		lines := bufio.NewScanner(out)
		var open, closed string
		for _, to := range []*string{&open, &closed} {
			if lines.Scan() {
				*to = strings.Fields(lines.Text())[2]
			}
		}
		var wg sync.WaitGroup
		for _, size := range []int{100 << 20, 1, 0, 1 << 20} { // concurrently
			wg.Go(func() { checkEcho(t, open, size) })
		}
		// The connection is reset immediately, possibly before Dial returns.
		if conn, err := net.Dial("tcp", closed); err != nil {
			if !errors.Is(err, syscall.ECONNRESET) {
				t.Error(err)
			}
		} else {
			if n, err := conn.Read(make([]byte, 1)); n > 0 || err == nil {
				t.Errorf("read from a closed port: got %d bytes, error %v; want no data and an error", n, err)
			}
			_ = conn.Close()
		}
		wg.Wait()
		_ = cmd.Process.Signal(os.Interrupt)
		waitErr := cmd.Wait()
		if cmd.ProcessState.ExitCode() != 130 {
			t.Errorf("port-forward exited with %v, want 130", waitErr)
		}
		watchdog.Stop()
		contains(l, "port-forward", stderr.String(), "nothing is listening on port 7001 of the Pod")
	}
}

// checkEcho sends size bytes and closes its side of the connection. It expects the same bytes back,
// followed by the server's trailer.
func checkEcho(t *testing.T, addr string, size int) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	data := make([]byte, size)
	_, _ = rand.Read(data)
	go func() {
		_, _ = conn.Write(data)
		_ = conn.(*net.TCPConn).CloseWrite()
	}()
	got, err := io.ReadAll(conn)
	if want := string(data) + fmt.Sprintf("%d bytes came", size); err != nil || string(got) != want {
		t.Errorf("sent %d bytes, received %d with error %v; want the same bytes and a trailer", size, len(got), err)
	}
}

// An exec session that is cut off by a partition leaves no process in the container and no session
// directory.
func TestPartitionEndsExecSessions(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "3")
	leader, _ := l.leader()
	var pod, node, key string
	for _, p := range l.pods("app=web") {
		if p.Spec.NodeName != leader { // the request then goes from the leader to another node
			pod = p.Name
			node = p.Spec.NodeName
			key = string(p.UID) + "/web.0"
		}
	}
	var wg sync.WaitGroup
	for i := range 10 {
		cmd := l.command("skein", "exec", "-i", pod, "--", "/bin/demo", "sleep")
		if i%2 == 0 {
			cmd = l.command("skein", "exec", "-i", pod, "--", "/bin/demo", "cat", "/dev/stdin")
		}
		stdin, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			if cmd.Wait() == nil {
				t.Error("a session that was cut off exited successfully")
			}
			_ = stdin.Close()
		})
	}
	l.await(recoveryTimeout, "ten programs to start", func() string {
		if got := len(processes(t, node)[key]); got != 11 {
			return fmt.Sprintf("%d processes", got)
		}
		return ""
	})
	var others []string
	for _, n := range []string{"n1", "n2", "n3"} {
		if n != node {
			others = append(others, n)
		}
	}
	sessionDirs := filepath.Join(l.dir, node, "data", "run", "exec", "*")
	if sessions, _ := filepath.Glob(sessionDirs); len(sessions) == 0 {
		t.Errorf("nothing matches %s while sessions are open", sessionDirs)
	}
	l.lab("partition", strings.Join(others, ","), node)
	took := l.await(60*time.Second, "the sessions to end while the container keeps running", func() string {
		sessions, _ := filepath.Glob(sessionDirs)
		if got := len(processes(t, node)[key]); got != 1 || len(sessions) > 0 {
			return fmt.Sprintf("%d processes, sessions %v", got, sessions)
		}
		return ""
	})
	t.Logf("ten partitioned sessions were cleaned up after %.1f s", took.Seconds())
	l.lab("heal")
	wg.Wait()
}

func TestLogsFollowsHugeLine(t *testing.T) {
	l := startLab(t, 1)
	l.skein("image", "import", visitor(t))
	l.apply(`
apiVersion: v1
kind: Pod
metadata: {name: long}
spec:
  restartPolicy: Never
  containers:
  - {name: c, image: "visitor:1", args: [long, "100"], resources: {limits: {memory: 64Mi}}}
`, "--timeout", "20s")
	got := l.try("logs", "-f", "long")
	line, end, _ := strings.Cut(got.out, "\n")
	if len(line) != 100<<20 || strings.Count(line, "0123456789abcdef") != len(line)/16 || end != "the end\n" {
		t.Errorf("logs -f printed a line of %d bytes, then %.40q; want %d bytes and the last line", len(line), end, 100<<20)
	}
	stored := l.skein("logs", "long")
	if len(stored) > 11<<20 || !strings.HasSuffix(stored, "the end\n") {
		t.Errorf("the stored log has %d bytes and includes the last line: %v; want at most 11 MiB and true", len(stored), strings.HasSuffix(stored, "the end\n"))
	}
	if last := l.skein("logs", "long", "--tail", "1"); last != "the end\n" {
		t.Errorf("logs --tail 1 = %.40q, want the last line", last)
	}
}

func TestRunAttachesAndRemovesPod(t *testing.T) {
	l := startLab(t, 2)
	cmd := l.command("skein", "run", "once", "-i", "--rm", "--image", "skein/demo:v1", "--", "echo")
	cmd.Stdin = strings.NewReader("one\ntwo\n")
	if got := l.do(cmd); got.code != 5 || got.out != "got one\ngot two\n" {
		t.Errorf("run --rm: got exit code %d and output %q, want those of the program\n%s", got.code, got.out, got.err)
	}
	// The Pod exits before the CLI can attach; its output and exit code must still be reported.
	if got := l.try("run", "short", "--rm", "--image", "skein/demo:v1", "--", "print", "gone"); got.code != 0 || got.out != "gone\n" {
		t.Errorf("run --rm: got exit code %d and output %q, want those of the program\n%s", got.code, got.out, got.err)
	}
	l.await(recoveryTimeout, "both Pods to be deleted", func() string { return strings.TrimSpace(l.skein("get", "pods", "-o", "name")) })
}
