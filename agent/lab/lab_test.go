//go:build kernel

package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

// Timeouts for replies. A reply normally takes well under a millisecond, but much longer on a host
// that is busy with other tests. The shorter timeout is used when no reply is expected.
const (
	replyTimeout   = 30 * time.Second
	noReplyTimeout = 400 * time.Millisecond
)

func startLab(t *testing.T, nodes int) string {
	t.Helper()
	return startLabWith(t, Options{Nodes: nodes})
}

// startLabWith starts a lab with an unused name and port. After the test it deletes the lab and
// checks for leaks.
func startLabWith(t *testing.T, o Options) string {
	t.Helper()
	name := fmt.Sprintf("t%d-%d", os.Getpid(), time.Now().UnixNano()%1e9)
	if os.Getenv("SKEIN_CONFIG") == "" {
		t.Setenv("SKEIN_CONFIG", filepath.Join(t.TempDir(), "skein", "config.json"))
	}
	before := listResources(t, name)
	t.Cleanup(func() {
		if err := Down(context.WithoutCancel(t.Context()), name, t.Output()); err != nil {
			t.Errorf("down: %v", err)
		}
		var after []string
		poll(t.Context(), replyTimeout, func() bool { // the kernel deletes links asynchronously
			after = listResources(t, name)
			return slices.Equal(before, after)
		})
		if diff := cmp.Diff(before, after); diff != "" {
			t.Errorf("the lab leaked resources (-before +after):\n%s", diff)
		}
	})
	o.Name = name
	o.Port = freePort(t)
	o.Out = t.Output()
	if err := Up(t.Context(), o); err != nil {
		t.Fatalf("up: %v", err)
	}
	return name
}

func freePort(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().(*net.TCPAddr).Port
}

// listResources lists a lab's resources, and the host resources that the lab could affect.
func listResources(t *testing.T, lab string) []string {
	t.Helper()
	var out []string
	links, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range links {
		out = append(out, "link "+l.Name)
	}
	all, err := mounts()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		if strings.Contains(m.point, "skein-"+lab+"-") || strings.Contains(m.point, "/lab/"+lab) {
			out = append(out, "mount "+m.point)
		}

		dir := filepath.Join(m.point, "skein-lab", lab)
		if m.kind == "cgroup" || m.kind == "cgroup2" {
			if _, err := os.Stat(dir); err == nil {
				out = append(out, "cgroup "+dir)
			}
		}
	}
	for _, pattern := range []string{filepath.Join(rootDir, lab+"*"), filepath.Join(defaultStorageDir, lab), netnsPath("skein-" + lab + "-*"), os.Getenv("SKEIN_CONFIG") + "*"} {
		found, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, found...)
	}
	procs, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range procs {
		cmd, err := os.ReadFile(p)
		if err == nil && (bytes.Contains(cmd, []byte("/lab/"+lab+"/")) || bytes.Contains(cmd, []byte("\x00"+lab+"\x00"))) {
			out = append(out, "process "+string(bytes.ReplaceAll(cmd, []byte{0}, []byte{' '})))
		}
	}
	return out
}

// onLab calls do with the named lab locked.
func onLab(t *testing.T, name string, do func(*Lab) error) {
	t.Helper()
	l, err := Open(t.Context(), name, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	if err := do(l); err != nil {
		t.Fatal(err)
	}
}

func loadLab(t *testing.T, name string) *Lab {
	t.Helper()
	l, err := Load(name)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// ping sends datagrams from one node to another until it gets a reply. It returns the name in the
// reply, "refused" on ECONNREFUSED, or "silent" on timeout.
func ping(t *testing.T, l *Lab, from, to int, wait time.Duration) string {
	t.Helper()
	var c net.Conn
	err := inNamespace(l.namespace(newNode(from)), func() error {
		var err error
		c, err = net.DialUDP("udp4", nil, &net.UDPAddr{IP: newNode(to).addr().AsSlice(), Port: apiPort})
		return err
	})
	if err != nil {
		return err.Error()
	}
	defer func() { _ = c.Close() }()
	b := make([]byte, 64)
	for deadline := time.Now().Add(wait); time.Now().Before(deadline); { // a datagram or its ICMP error may be lost
		_ = c.SetDeadline(time.Now().Add(min(time.Until(deadline), noReplyTimeout)))
		if _, err = c.Write([]byte("who")); err == nil {
			var n int
			if n, err = c.Read(b); err == nil {
				return string(b[:n])
			}
		}
		var netErr net.Error
		switch {
		case errors.Is(err, unix.ECONNREFUSED):
			return "refused"
		case !errors.As(err, &netErr) || !netErr.Timeout():
			return err.Error()
		}
	}
	return "silent"
}

// expectLinks pings between all pairs of nodes. Every node must reply, except for the pairs listed
// in want, as in "n1>n2": "silent".
func expectLinks(t *testing.T, when string, l *Lab, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	for from := range len(l.Nodes) {
		for to := range len(l.Nodes) {
			name := newNode(to + 1).Name
			link := newNode(from+1).Name + ">" + name
			wait := replyTimeout
			if want[link] == "silent" {
				wait = noReplyTimeout
			}
			if answer := ping(t, l, from+1, to+1, wait); answer != name {
				got[link] = answer
			}
		}
	}
	expect(t, when, got, want)
}

func expect(t *testing.T, when string, got, want any) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", when, diff)
	}
}

// states returns the state and link status of each node.
func states(l *Lab) string {
	var out []string
	for _, r := range l.Status() {
		out = append(out, r.State+" "+r.Link)
	}
	return strings.Join(out, "; ")
}

func container(t *testing.T, l *Lab, node int) process {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(l.dataDir(newNode(node)), "container.pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(string(text))
	if err != nil {
		t.Fatal(err)
	}
	p, _ := findProcess(pid)
	return p
}

func TestLabLifecycle(t *testing.T) {
	name := startLab(t, 3)
	l := loadLab(t, name)
	all := map[string]string{} // no exceptions
	expect(t, "after up", states(l), "running up; running up; running up")
	expectLinks(t, "after up", l, all)

	before := container(t, l, 2)
	start := time.Now()
	onLab(t, name, func(l *Lab) error { return l.Kill(t.Context(), "n2") })
	t.Logf("kill took %v", time.Since(start))
	l = loadLab(t, name)
	expect(t, "after kill", states(l), "running up; killed down; running up")
	if before.PID == 0 || before.alive() {
		t.Errorf("container %+v of the killed node is still running", before)
	}
	for from := range 3 {
		if from != 1 {
			if got := ping(t, l, from+1, 2, noReplyTimeout); got != "silent" {
				t.Errorf("the killed node's network stack replied: %s", got)
			}
		}
	}

	onLab(t, name, func(l *Lab) error { return l.Heal(t.Context()) })
	l = loadLab(t, name)
	expect(t, "after heal", states(l), "running up; running up; running up")
	expectLinks(t, "after heal", l, all)

	before = container(t, l, 3)
	onLab(t, name, func(l *Lab) error { return l.Stop(t.Context(), "n3") })
	l = loadLab(t, name)
	expect(t, "after stop", states(l), "running up; running up; stopped up")
	expect(t, "after stop, n3's kernel", ping(t, l, 1, 3, replyTimeout), "refused")
	onLab(t, name, func(l *Lab) error { return l.Start(t.Context(), "n3") })
	l = loadLab(t, name)
	expect(t, "after start", states(l), "running up; running up; running up")
	expect(t, "the container of a stopped agent", container(t, l, 3), before)
	if !before.alive() {
		t.Error("the container of a stopped agent exited")
	}

	onLab(t, name, func(l *Lab) error { return l.Partition([][]string{{"n1", "n2"}, {"n3"}}) })
	l = loadLab(t, name)
	expectLinks(t, "partitioned", l, map[string]string{"n1>n3": "silent", "n2>n3": "silent", "n3>n1": "silent", "n3>n2": "silent"})
	expect(t, "partitioned", states(l), "running up, cut off from n3; running up, cut off from n3; running up, cut off from n1,n2")
	onLab(t, name, func(l *Lab) error { return l.Heal(t.Context()) })
	expectLinks(t, "healed", loadLab(t, name), all)
}

func TestStartPowersOnOneNode(t *testing.T) {
	name := startLab(t, 3)
	onLab(t, name, func(l *Lab) error { return l.Partition([][]string{{"n1"}, {"n2"}}) })
	for _, node := range []string{"n2", "n3"} {
		onLab(t, name, func(l *Lab) error { return l.Kill(t.Context(), node) })
	}

	onLab(t, name, func(l *Lab) error { return l.Start(t.Context(), "n2") })
	l := loadLab(t, name)
	expect(t, "after start", states(l), "running up, cut off from n2; running up, cut off from n1; killed down")
	expect(t, "across the partition", ping(t, l, 1, 2, noReplyTimeout), "silent")
	expect(t, "the node that is still off", ping(t, l, 2, 3, noReplyTimeout), "silent")

	onLab(t, name, func(l *Lab) error { return l.Start(t.Context(), "n3") })
	expect(t, "between the started nodes", ping(t, loadLab(t, name), 2, 3, replyTimeout), "n3")
}

func TestUpAdoptsAndResumes(t *testing.T) {
	name := startLab(t, 2)
	l := loadLab(t, name)
	pids := func() []int {
		var out []int
		for _, r := range l.Status() {
			out = append(out, r.PID)
		}
		return out
	}
	before := pids()
	oldForwarder, _ := l.forwarder()
	up := func(nodes int) error {
		return Up(t.Context(), Options{Name: name, Nodes: nodes, Out: t.Output()})
	}
	if err := up(0); err != nil {
		t.Fatal(err)
	}
	l = loadLab(t, name)
	expect(t, "agents after a second up", pids(), before)
	if now, _ := l.forwarder(); now != oldForwarder {
		t.Errorf("forwarder changed from %+v to %+v", oldForwarder, now)
	}

	onLab(t, name, func(l *Lab) error { return l.Stop(t.Context(), "n2") })
	if err := up(0); err != nil {
		t.Fatal(err)
	}
	l = loadLab(t, name)
	expect(t, "after up with a stopped agent", states(l), "running up; running up")

	// Simulate a host crash: all processes are gone, but the links remain.
	onLab(t, name, func(l *Lab) error {
		for _, n := range l.Nodes {
			if err := l.clear(t.Context(), n); err != nil {
				return err
			}
		}
		return l.stopForward(t.Context())
	})
	if err := up(3); err != nil { // also adds a node
		t.Fatal(err)
	}
	l = loadLab(t, name)
	expect(t, "after a third up", states(l), "running up; running up; running up")
	expectLinks(t, "after a third up", l, map[string]string{})
	var e *Error
	if err := up(2); !errors.As(err, &e) || e.ExitCode() != 2 {
		t.Errorf("shrinking from three nodes to two: got %v, want a usage error", err)
	}
}

func TestStartRejoinsRemovedNode(t *testing.T) {
	name := startLab(t, 2)
	l := loadLab(t, name)
	mark := filepath.Join(l.dataDir(l.Nodes[1]), "removed") // the marker that a removed agent writes
	if err := os.WriteFile(mark, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	before := container(t, l, 2)
	onLab(t, name, func(l *Lab) error { return l.Start(t.Context(), "n2") })
	l = loadLab(t, name)
	if before.alive() || l.removed(l.Nodes[1]) {
		t.Error("the node kept its old state")
	}
	expect(t, "after start", states(l), "running up; running up")
	expectLinks(t, "after start", l, map[string]string{})
}

func TestSlowDropsPackets(t *testing.T) {
	name := startLab(t, 2)
	onLab(t, name, func(l *Lab) error { return l.Slow("n2", 0.3, 0) })
	l := loadLab(t, name)
	var c *net.UDPConn
	err := inNamespace(l.namespace(newNode(1)), func() error {
		var err error
		c, err = net.DialUDP("udp4", nil, &net.UDPAddr{IP: newNode(2).addr().AsSlice(), Port: apiPort})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	raw, err := c.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	const requests, burst = 1000, 100 // a burst fits into a socket's buffer
	replies := 0
	for range requests / burst {
		for range burst {
			if _, err := c.Write([]byte("who")); err != nil {
				t.Fatal(err)
			}
		}
		// The agent replies in order, so once it has replied to another socket, it has handled the
		// whole burst.
		if !poll(t.Context(), replyTimeout, func() bool { return ping(t, l, 1, 2, 10*time.Millisecond) == "n2" }) {
			t.Fatal("n2 does not reply")
		}
		err := raw.Control(func(fd uintptr) {
			for b := make([]byte, 64); ; replies++ {
				if _, _, err := unix.Recvfrom(int(fd), b, unix.MSG_DONTWAIT); err != nil {
					return
				}
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if replies < 350 || replies > 600 { // 70% delivered in each direction: 490
		t.Errorf("got %d replies to %d requests at 30%% loss each way, want about 490", replies, requests)
	}
	expect(t, "slow", states(l), "running up; running up, loses 30%")
	onLab(t, name, func(l *Lab) error {
		var e *Error
		if err := l.Slow("n2", 0, 50*time.Millisecond); err != nil && (!errors.As(err, &e) || !strings.Contains(e.Hint(), "--loss")) {
			t.Errorf("Slow() with a delay = %v, want success or a hint to use --loss", err)
		}
		return l.Heal(t.Context())
	})
	expectLinks(t, "healed", loadLab(t, name), map[string]string{})
}

func TestForwarderFindsLiveAgent(t *testing.T) {
	name := startLab(t, 3)
	l := loadLab(t, name)
	connectedNode := func() string {
		c, err := net.Dial("tcp4", loopback(l.Port))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		got, err := io.ReadAll(c)
		if err != nil {
			t.Fatal(err)
		}
		return string(got)
	}
	first := connectedNode()
	if again := connectedNode(); first == "" || again != first {
		t.Errorf("connected to %q, then to %q, want the same node", first, again)
	}
	onLab(t, name, func(l *Lab) error { return l.Kill(t.Context(), first) })
	second := connectedNode()
	if second == "" || second == first {
		t.Errorf("after killing %s, connected to %q, want another node", first, second)
	}
	onLab(t, name, func(l *Lab) error { return l.Stop(t.Context(), second) })
	third := connectedNode()
	if third == "" || third == first || third == second {
		t.Errorf("after also stopping %s, connected to %q, want the remaining node", second, third)
	}
	onLab(t, name, func(l *Lab) error {
		return errors.Join(l.Heal(t.Context()), l.Start(t.Context(), second), l.Partition([][]string{{third}, {first, second}}))
	})
	if got := connectedNode(); got == third || got == "" {
		t.Errorf("connected to %q, want a node on the side of the partition that has a quorum", got)
	}
}

func TestLabsAreIsolated(t *testing.T) {
	labA, labB := startLab(t, 2), startLab(t, 1)
	onLab(t, labA, func(l *Lab) error { return l.Kill(t.Context(), "n1") })
	expect(t, "the other lab", states(loadLab(t, labB)), "running up")
	config, err := readConfig(os.Getenv("SKEIN_CONFIG"))
	if err != nil {
		t.Fatal(err)
	}
	expect(t, "the selected context", config.GetCurrent(), "lab-"+labB)
	if err := Down(t.Context(), labB, t.Output()); err != nil {
		t.Fatal(err)
	}
	if config, err = readConfig(os.Getenv("SKEIN_CONFIG")); err != nil {
		t.Fatal(err)
	}
	expect(t, "the selected context after deleting one lab", config.GetCurrent(), "lab-"+labA)
	c := config.GetContexts()[0]
	expect(t, "its context", []string{c.GetServer(), c.GetToken(), c.GetCaPem()},
		[]string{fmt.Sprintf("https://127.0.0.1:%d", loadLab(t, labA).Port), "skeinp1-lab", "ca of lab " + labA})
	expect(t, "the other lab's nodes", states(loadLab(t, labA)), "killed down; running up")
}

func TestExecRunsInNodeNamespace(t *testing.T) {
	name := startLab(t, 1)
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	run := func(args ...string) (string, error) {
		out, err := exec.Command(exe, append([]string{"lab"}, args...)...).CombinedOutput()
		return string(out), err
	}
	got, err := run("exec", "n1", "--name", name, "--", "readlink", "/proc/self/ns/net")
	if err != nil {
		t.Fatalf("%v: %s", err, got)
	}
	agent, _ := loadLab(t, name).agent(newNode(1))
	want, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", agent.PID))
	if err != nil {
		t.Fatal(err)
	}
	expect(t, "the command's namespace", strings.TrimSpace(got), want)
	if _, err := run("exec", "--name", name, "n1", "--", "sh", "-c", "exit 7"); err == nil || !strings.Contains(err.Error(), "7") {
		t.Errorf("got %v, want exit status 7", err)
	}
	if got, err := run("status", "--name", name); err != nil || !strings.HasPrefix(got, "NODE  STATE    PID") {
		t.Errorf("lab status: got error %v and output %q, want a table of nodes", err, got)
	}
}
