//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/websocket"
)

// routerPIDs returns the router processes of a node.
func routerPIDs(t *testing.T, node string) []int {
	t.Helper()
	var all []int
	for _, top := range cgroups(t) {
		text, _ := os.ReadFile(filepath.Join(top, node, "router", "cgroup.procs")) // not in every hierarchy
		for _, field := range strings.Fields(string(text)) {
			pid, _ := strconv.Atoi(field)
			all = append(all, pid)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (l *lab) awaitRouters(node string, count int) []int {
	l.Helper()
	var pids []int
	l.await(recoveryTimeout, fmt.Sprintf("%d routers on %s", count, node), func() string {
		pids = routerPIDs(l.T, node)
		if len(pids) != count {
			return fmt.Sprint(pids)
		}
		return ""
	})
	return pids
}

// echoIngress returns an Ingress for all hosts, with an additional path that depends on revision.
func echoIngress(revision int) string {
	return fmt.Sprintf(`
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules:
  - http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}
      - {path: /v%d, pathType: Prefix, backend: {service: {name: shop, port: {name: http}}}}
`, revision)
}

func TestWebSocketsSurviveChangesCrashAndUpgrade(t *testing.T) {
	const (
		node, addr = "n1", "10.213.0.1:80"
		sockets    = 1000
		changes    = 1000
	)
	l := startLab(t, 2)
	l.apply(shop)
	if pids := routerPIDs(t, node); len(pids) > 0 {
		t.Errorf("routers %v are running without an Ingress", pids)
	}
	l.apply(echoIngress(0))
	client := l.onHost("n2")
	l.await(recoveryTimeout, "the router to respond", func() string {
		if _, err := getPodName(client, addr); err != nil {
			return err.Error()
		}
		return ""
	})
	first := l.awaitRouters(node, 1)

	cfg, err := websocket.NewConfig("ws://"+addr+"/ws", "http://"+addr)
	if err != nil {
		t.Fatal(err)
	}
	var open []*websocket.Conn
	for range sockets {
		conn, err := client.Dial(t.Context(), "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.SetDeadline(time.Now().Add(recoveryTimeout))
		ws, err := websocket.NewClient(cfg, conn)
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, ws)
	}
	echo := func(step string) {
		t.Helper()
		for i, ws := range open {
			var got string
			ws.SetDeadline(time.Now().Add(recoveryTimeout))
			err := websocket.Message.Send(ws, step)
			if err == nil {
				err = websocket.Message.Receive(ws, &got)
			}
			if got != step {
				t.Fatalf("WebSocket %d after %s: got %q, %v; want the message echoed", i, step, got, err)
			}
		}
	}
	before := load(client, "http://"+addr+"/", 50)
	defer before.stop()

	for revision := range changes {
		l.apply(echoIngress(revision + 1))
	}
	echo("route changes")
	before.stop()
	during := load(client, "http://"+addr+"/", 200)
	defer during.stop()

	for _, file := range []string{"agent.pid", "keeper.pid"} { // the agent crashes, and then its shim
		agent := l.agentPID(node)
		text, _ := os.ReadFile(filepath.Join(l.dir, node, "data", "keeper", file))
		pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			t.Fatal(err)
		}
		syscall.Kill(pid, syscall.SIGKILL)
		echo("killing the process in " + file)
		l.lab("start", node)
		l.await(recoveryTimeout, "a new agent", func() string {
			if got := l.agentPID(node); got == agent || got == 0 {
				return "no new process"
			}
			if got := l.try("router", "logs", "--node", node); got.code != 0 {
				return got.err
			}
			return ""
		})
		l.awaitNode(recoveryTimeout, node, "True AgentReady")
		echo("restarting the process in " + file)
	}
	if got := routerPIDs(t, node); !slices.Equal(got, first) {
		t.Errorf("routers after the crashes = %v, want %v", got, first)
	}

	// A copy of skeind counts as a different binary. Only root can execute this copy.
	program, err := os.ReadFile(filepath.Join(bin, "skeind"))
	upgrade := filepath.Join(t.TempDir(), "skeind")
	if err == nil {
		err = os.WriteFile(upgrade, program, 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := l.tryReload(node, upgrade); got.code != 0 {
		t.Fatalf("reload: exit code %d\n%s%s", got.code, got.out, got.err)
	}
	l.awaitRouters(node, 2)
	l.await(recoveryTimeout, "the old router to drain", func() string {
		if log := l.skein("router", "logs"); !strings.Contains(log, `msg="router is draining" pid=`+strconv.Itoa(first[0])) {
			return log
		}
		return ""
	})
	echo("the upgrade")
	for _, ws := range open {
		ws.Close()
	}
	if got := l.awaitRouters(node, 1); slices.Equal(got, first) {
		t.Errorf("router %v was not replaced", got)
	}
	during.stop()
	for _, tr := range []*traffic{before, during} {
		t.Logf("%d requests succeeded", tr.ok)
		if tr.failed > 0 || tr.ok == 0 {
			t.Errorf("%d of %d requests failed: %v", tr.failed, tr.ok+tr.failed, tr.failures)
		}
	}
	nonVoter := filepath.Join(l.dir, "n2", "skein.sock")
	contains(l, "router logs", l.skein("--socket", nonVoter, "router", "logs"), "n1 | ", "n2 | ")

	l.lab("kill", "n2")
	l.awaitRouters("n2", 0)
}
