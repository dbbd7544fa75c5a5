//go:build lab

package labtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestCordonDrainUncordon(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "6")
	_, node := l.leader()
	want := map[string]int{"n1": 3, "n2": 3, "n3": 3}
	delete(want, node)
	contains(l, "cordon", l.skein("node", "cordon", node), "node/"+node+" cordoned")
	l.skein("scale", "deploy/web", "--replicas", "8")
	if got := spread(l.pods("app=web")); got[node] != 2 {
		t.Errorf("after cordon and scale-up: got %v, want no new Pods on %s", got, node)
	}
	start := time.Now()
	contains(l, "drain", l.skein("node", "drain", node, "--timeout", "60s"), "node/"+node+" drained")
	t.Logf("drained in %.2f s", time.Since(start).Seconds())
	want = map[string]int{"n1": 4, "n2": 4, "n3": 4}
	delete(want, node)
	l.awaitSpread(time.Second, "app=web", want)
	if got := processes(t, node); len(got) > 0 {
		t.Errorf("%s was drained but still runs %v", node, got)
	}
	l.skein("node", "uncordon", node)
	l.skein("scale", "deploy/web", "--replicas", "10")
	if got := spread(l.pods("app=web")); got[node] != 2 {
		t.Errorf("after uncordon: got %v, want the new Pods on %s", got, node)
	}

	l.apply(onePod("lonely", "Always", "sleep"))
	podNode := l.pod("lonely").Spec.NodeName
	l.expectError(5, "has no controller", "node", "drain", podNode)
}

func TestRemoveLostNode(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "3")
	leader, node := l.leader()
	l.expectError(5, node, "node", "rm", node)
	l.expectError(5, leader, "node", "rm", leader)
	l.lab("kill", node)
	l.awaitNode(recoveryTimeout, node, "Unknown NodeLost")
	l.await(20*time.Second, "node rm to succeed", func() string {
		if got := l.try("node", "rm", node); got.code != 0 {
			return fmt.Sprintf("exit code %d: %s", got.code, got.err)
		}
		return ""
	})
	l.expectError(1, node, "get", "node", node)
	l.lab("heal")
	l.awaitRemoved(node)
	if n := len(l.nodes()); n != 2 {
		t.Errorf("got %d nodes, want 2: a removed node must not rejoin by itself", n)
	}
	l.awaitReplaced(node, 3)
}

// other returns the first of n1, n2 and n3 that is not in nodes.
func (l *lab) other(nodes ...string) string {
	l.Helper()
	for _, n := range []string{"n1", "n2", "n3"} {
		if !slices.Contains(nodes, n) {
			return n
		}
	}
	l.Fatalf("no node other than %v", nodes)
	return ""
}

// awaitReplaced waits until want Pods of web are ready, none of them on node.
func (l *lab) awaitReplaced(node string, want int) {
	l.Helper()
	l.await(recoveryTimeout, "the Pods to be replaced", func() string {
		got := spread(l.pods("app=web"))
		sum := 0
		for _, n := range got {
			sum += n
		}
		if got[node] > 0 || sum != want {
			return fmt.Sprint(got)
		}
		return ""
	})
}

// awaitRemoved waits until a removed node has shut down, and checks that the node left no
// containers and does not start again.
func (l *lab) awaitRemoved(node string) {
	l.Helper()
	l.await(recoveryTimeout, "the node and its Pods to stop", func() string {
		if got := processes(l.T, node); len(got) > 0 {
			return fmt.Sprint(got)
		}
		if log := l.agentLog(node); !strings.Contains(log, "not restarting the agent: this node was removed") {
			return log[max(0, len(log)-500):]
		}
		return ""
	})
	if n := strings.Count(l.agentLog(node), "node was removed from the cluster, stopping Pods"); n != 1 {
		l.Errorf("the removal was logged %d times, want 1", n)
	}
	contains(l, "status", l.do(l.command("skeind", "lab", "status", "--name", name)).out, "removed")
	l.skeind("lab", "up", "--name", name) // must skip the removed node
	if pid := l.agentPID(node); pid != 0 {
		l.Errorf("the removed node's agent was restarted with pid %d", pid)
	}
}

func TestRemoveRunningNode(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "3")
	_, node := l.leader()
	l.skein("node", "rm", node, "--force")
	start := time.Now()
	l.awaitRemoved(node)
	t.Logf("the removed node and its Pods stopped after %.2f s", time.Since(start).Seconds())
	l.awaitReplaced(node, 3)
	l.lab("start", node)
	l.awaitNode(recoveryTimeout, node, "True AgentReady")
}

func TestPartitionIsNotMistakenForRemoval(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "3")
	_, node := l.leader()
	l.lab("partition", node, l.other(node)+","+l.other(node, l.other(node)))
	l.awaitNode(recoveryTimeout, node, "Unknown NodeLost")
	l.lab("heal")
	l.awaitNode(recoveryTimeout, node, "True AgentReady")
	if log := l.agentLog(node); strings.Contains(log, "was removed") {
		t.Errorf("the node logged that it was removed:\n%s", log)
	}
}
