//go:build lab

package labtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// name is the name of every lab that this suite starts. Only one lab exists at a time.
var name = cmpOr(os.Getenv("SKEIN_LAB_NAME"), "acc")

func cmpOr(a, b string) string {
	if a != "" {
		return a
	}
	return b
}

// bin is the directory of the binaries under test.
var bin string

func TestMain(m *testing.M) {
	if err := prepare(); err != nil {
		fmt.Fprintln(os.Stderr, "labtest:", err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

func prepare() error {
	if os.Geteuid() != 0 {
		return errors.New("run these tests as root: a lab needs network namespaces")
	}
	var err error
	if bin, err = filepath.Abs(cmpOr(os.Getenv("SKEIN_BIN"), "../../../bin")); err != nil {
		return err
	}
	for _, program := range []string{"skein", "skeind"} {
		if _, err := exec.LookPath(filepath.Join(bin, program)); err != nil {
			return fmt.Errorf(`%s not found in %s: run "make", or set SKEIN_BIN`, program, bin)
		}
	}
	return nil
}

// lab is a lab that runs for the duration of a test.
type lab struct {
	*testing.T
	port   int
	config string // path of the CLI's configuration file
	dir    string
	hosts  bool   // the lab has hosts, and skein runs on its workstation
	cli    string // the path of another skein for that workstation, or ""

	mu      sync.Mutex
	changed chan struct{} // closed and replaced on each watch event
	cut     *powerCut     // being compared with its prediction; may be nil
}

// startLab starts a lab, passing flags to "lab up". When the test ends, it deletes the lab and
// checks for leaks.
func startLab(t *testing.T, nodes int, flags ...string) *lab {
	t.Helper()
	l := newLab(t)
	l.skeind(append([]string{"lab", "up", "--name", name, "--nodes", fmt.Sprint(nodes), "--port", fmt.Sprint(l.port)}, flags...)...)
	l.watch()
	return l
}

// newLab returns a lab that has not been started.
func newLab(t *testing.T) *lab {
	t.Helper()
	l := &lab{
		T: t, port: freePort(t), config: filepath.Join(t.TempDir(), "config.json"),
		dir: filepath.Join("/run/skein/lab", name), changed: make(chan struct{}),
	}
	l.skeind("lab", "down", "--name", name) // left over from an interrupted run
	before := listResources(t)
	t.Cleanup(func() {
		if t.Failed() {
			l.logDiagnostics()
		}
		l.skeind("lab", "down", "--name", name)
		if diff := cmp.Diff(before, awaitResources(t, before)); diff != "" {
			t.Errorf("the lab leaked resources (-before +after):\n%s", diff)
		}
	})
	return l
}

func freePort(t *testing.T) int {
	t.Helper()
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	return ln.Addr().(*net.TCPAddr).Port
}

// logDiagnostics logs the agents, Pods, nodes, events and agent logs. They explain most failures.
func (l *lab) logDiagnostics() {
	l.Log("state of the lab:") // run.sh repeats the lines before this one
	status := l.do(l.command("skeind", "lab", "status", "--name", name))
	l.Logf("skeind lab status\n%s%s", status.out, status.err)

	for _, args := range [][]string{{"get", "pods", "-A", "-o", "wide"}, {"get", "nodes"}, {"events"}} {
		got := l.try(args...)
		l.Logf("skein %s\n%s%s", strings.Join(args, " "), got.out, got.err)
	}
	logs, _ := filepath.Glob(filepath.Join(l.dir, "*", "agent.log"))
	for _, path := range logs {
		text, err := os.ReadFile(path)
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		l.Logf("%s (%v)\n%s", path, err, strings.Join(lines[max(0, len(lines)-25):], "\n"))
	}
}

// result is the output and exit code of a command.
type result struct {
	out, err string
	code     int
}

func (l *lab) command(program string, args ...string) *exec.Cmd {
	l.beforeCommand(program, args)
	if program == "skein" && l.cli != "" {
		program = l.cli
	}
	if l.hosts && program != "skeind" {
		program, args = "skeind", append([]string{"lab", "hosts", "exec", "--name", name, "--", program}, args...)
	}
	cmd := exec.CommandContext(context.WithoutCancel(l.Context()), filepath.Join(bin, program), args...)
	cmd.Env = append(os.Environ(), "SKEIN_CONFIG="+l.config)
	return cmd
}

func (l *lab) do(cmd *exec.Cmd) result {
	l.Helper()
	var out, errs bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &errs
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		l.Fatalf("run %v: %v", cmd.Args, err)
	}
	return result{out.String(), errs.String(), cmd.ProcessState.ExitCode()}
}

// try runs skein and returns the result, even if the command fails.
func (l *lab) try(args ...string) result {
	l.Helper()
	return l.do(l.command("skein", args...))
}

// skein runs skein and returns its standard output. It fails the test if the command fails.
func (l *lab) skein(args ...string) string {
	l.Helper()
	got := l.try(args...)
	if got.code != 0 {
		l.Fatalf("skein %s: exit code %d, want 0\n%s%s", strings.Join(args, " "), got.code, got.out, got.err)
	}
	return got.out
}

// show runs a command that must succeed, and logs and returns all that it prints.
func (l *lab) show(args ...string) string {
	l.Helper()
	got := l.try(args...)
	l.Logf("$ skein %s\n%s%s", strings.Join(args, " "), got.out, got.err)
	if got.code != 0 {
		l.Fatalf("exit code %d", got.code)
	}
	return got.out + got.err
}

// expectError runs skein and checks that it exits with code and that its standard error contains
// want.
func (l *lab) expectError(code int, want string, args ...string) {
	l.Helper()
	got := l.try(args...)
	if got.code != code || !strings.Contains(got.err, want) {
		l.Errorf("skein %s: exit code %d, want %d and %q\n%s%s", strings.Join(args, " "), got.code, code, want, got.out, got.err)
	}
}

// skeind runs skeind. It fails the test if the command fails.
func (l *lab) skeind(args ...string) {
	l.Helper()
	if got := l.do(l.command("skeind", args...)); got.code != 0 {
		l.Fatalf("skeind %s: exit code %d, want 0\n%s%s", strings.Join(args, " "), got.code, got.out, got.err)
	}
}

// lab runs `skeind lab`. The outcome of "kill" is compared with its prediction; see powerCut.
func (l *lab) lab(subcommand string, args ...string) {
	l.Helper()
	if subcommand == "kill" {
		l.predictPowerCut(args[0]).kill()
		return
	}
	l.skeind(append([]string{"lab", subcommand, "--name", name}, args...)...)
}

// apply applies a manifest. It fails the test if the command fails.
func (l *lab) apply(manifest string, flags ...string) {
	l.Helper()
	if got := l.tryApply(manifest, flags...); got.code != 0 {
		l.Fatalf("apply: exit code %d, want 0\n%s%s", got.code, got.out, got.err)
	}
}

func (l *lab) tryApply(manifest string, flags ...string) result {
	l.Helper()
	cmd := l.command("skein", append([]string{"apply", "-f", "-"}, flags...)...)
	cmd.Stdin = strings.NewReader(manifest)
	return l.do(cmd)
}

// object runs "skein get" and decodes its JSON output.
func (l *lab) object(into any, args ...string) {
	l.Helper()
	text := l.skein(append(append([]string{"get"}, args...), "-o", "json")...)
	if err := json.Unmarshal([]byte(text), into); err != nil {
		l.Fatalf("read %v: %v", args, err)
	}
}

// pods lists the Pods that match selector. "" matches all Pods.
func (l *lab) pods(selector string) []corev1.Pod {
	l.Helper()
	var list corev1.PodList
	l.object(&list, "pods", "-l", selector)
	return list.Items
}

// pod returns the Pod with the given name.
func (l *lab) pod(name string) *corev1.Pod {
	l.Helper()
	pod := &corev1.Pod{}
	l.object(pod, "pod", name)
	return pod
}

func (l *lab) nodes() map[string]corev1.Node {
	l.Helper()
	var list corev1.NodeList
	l.object(&list, "nodes")
	out := map[string]corev1.Node{}
	for _, n := range list.Items {
		out[n.Name] = n
	}
	return out
}

// leader returns the names of the leader and of one follower.
func (l *lab) leader() (leader, follower string) {
	l.Helper()
	for name, n := range l.nodes() {
		switch {
		case n.Labels["skein.dev/leader"] == "true":
			leader = name
		case follower == "" || name < follower:
			follower = name
		}
	}
	return leader, follower
}

// readiness returns the status and reason of a node's Ready condition.
func readiness(n corev1.Node) string {
	c := core.NodeCondition(&n, corev1.NodeReady)
	if c.Type == "" {
		return "none"
	}
	return string(c.Status) + " " + c.Reason
}

func isReady(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// spread counts the ready Pods on each node.
func spread(pods []corev1.Pod) map[string]int {
	out := map[string]int{}
	for i := range pods {
		if isReady(&pods[i]) {
			out[pods[i].Spec.NodeName]++
		}
	}
	return out
}

// watch signals l.changed whenever a Pod or node changes, so that await does not have to poll
// frequently. The watches run until the test ends.
func (l *lab) watch() {
	ctx, cancel := context.WithCancel(context.WithoutCancel(l.Context()))
	var watches sync.WaitGroup
	for _, kind := range []string{"pods", "nodes"} {
		watches.Go(func() {
			for ctx.Err() == nil { // a watch ends when the leader changes
				cmd := exec.CommandContext(ctx, filepath.Join(bin, "skein"), "get", kind, "-A", "-w")
				cmd.Env = append(os.Environ(), "SKEIN_CONFIG="+l.config)
				cmd.Stdout = changeNotifier{l}
				_ = cmd.Run() // await also polls, so errors do not matter
				select {
				case <-ctx.Done():
				case <-time.After(200 * time.Millisecond):
				}
			}
		})
	}
	l.Cleanup(func() { cancel(); watches.Wait() })
}

type changeNotifier struct{ l *lab }

func (n changeNotifier) Write(p []byte) (int, error) {
	n.l.mu.Lock()
	defer n.l.mu.Unlock()
	close(n.l.changed)
	n.l.changed = make(chan struct{})
	return len(p), nil
}

// await waits until check returns "", and returns the elapsed time. It calls check after each watch
// event, and a few times a second for changes that no watch reports.
func (l *lab) await(timeout time.Duration, what string, check func() (missing string)) time.Duration {
	l.Helper()
	start := time.Now()
	for {
		l.mu.Lock()
		changed := l.changed
		l.mu.Unlock()
		missing := check()
		took := time.Since(start)
		if missing == "" {
			return took
		}
		if took > timeout {
			l.Fatalf("timed out after %v waiting for %s: %s", timeout, what, missing)
		}
		select {
		case <-changed:
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// awaitSpread waits until the number of ready Pods on each node matches want.
func (l *lab) awaitSpread(timeout time.Duration, selector string, want map[string]int) time.Duration {
	l.Helper()
	return l.await(timeout, "Pods "+selector+" on nodes", func() string {
		got := l.try("get", "pods", "-l", selector, "-o", "json")
		var list corev1.PodList
		if err := json.Unmarshal([]byte(got.out), &list); got.code != 0 || err != nil {
			return got.err
		}
		return cmp.Diff(want, spread(list.Items))
	})
}

// awaitNode waits until a node is in a state like "True AgentReady".
func (l *lab) awaitNode(timeout time.Duration, node, want string) time.Duration {
	l.Helper()
	return l.await(timeout, "node "+node, func() string {
		got := l.try("get", "node", node, "-o", "json")
		var n corev1.Node
		if err := json.Unmarshal([]byte(got.out), &n); got.code != 0 || err != nil {
			return got.err
		}
		return cmp.Diff(want, readiness(n))
	})
}

func contains(l *lab, what, text string, words ...string) {
	l.Helper()
	for _, w := range words {
		if !strings.Contains(text, w) {
			l.Errorf("%s: got\n%s\nwant it to contain %q", what, text, w)
		}
	}
}

// awaitEvents waits until the output of "skein events" contains all of words.
func (l *lab) awaitEvents(words ...string) {
	l.Helper()
	l.await(recoveryTimeout, "events", func() string {
		text := l.skein("events")
		for _, w := range words {
			if !strings.Contains(text, w) {
				return fmt.Sprintf("want %q in\n%s", w, text)
			}
		}
		return ""
	})
}
