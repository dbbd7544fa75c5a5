//go:build lab

package labtest

import (
	"strings"
	"testing"
	"time"
)

const unhealthyManifest = `
apiVersion: v1
kind: Pod
metadata: {name: ill}
spec:
  containers:
  - {name: c, image: "skein/demo:bad", livenessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, failureThreshold: 2}}
---
apiVersion: v1
kind: Pod
metadata: {name: huge}
spec:
  containers:
  - {name: c, image: "skein/demo:v1", resources: {requests: {memory: 400Ti}}}
`

// awaitExplain waits until the output of "skein explain" for target contains all of words, and
// returns the output.
func (l *lab) awaitExplain(target string, words ...string) string {
	l.Helper()
	var text string
	l.await(recoveryTimeout, "explain "+target, func() string {
		got := l.try("explain", target)
		text = got.out
		flat := strings.Join(strings.Fields(text), " ") // undo line wrapping
		for _, w := range words {
			if !strings.Contains(flat, w) {
				return "want " + w + " in\n" + text + got.err
			}
		}
		return ""
	})
	return text
}

func TestExplainMovedPodAcrossLeaderChange(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "3")
	leader, victim := l.leader()
	old := ""
	for _, p := range l.pods("app=web") {
		if p.Spec.NodeName == victim {
			old = p.Name
		}
	}
	l.lab("kill", victim)
	want := map[string]int{"n1": 1, "n2": 1, "n3": 1}
	delete(want, victim)
	l.await(recoveryTimeout, "three ready Pods", func() string {
		if n := len(l.pods("app=web")); n != 3 || spread(l.pods("app=web"))[victim] > 0 {
			return l.skein("get", "pods", "-o", "wide")
		}
		return ""
	})
	moved := []string{"The Pod moved here from " + victim, "It replaces pod/" + old, victim + " was declared lost at", "missed its heartbeats", "This Pod became ready"}
	text := l.awaitExplain("pod/"+old, moved...)
	t.Logf("skein explain pod/%s\n%s", old, text)
	l.awaitExplain("deploy/web", "1 Pod moved: node "+victim+" was lost")
	l.awaitExplain("node/"+victim, "The node was declared lost", leader)
	l.lab("heal")
	l.awaitNode(recoveryTimeout, victim, "True AgentReady")
	l.awaitExplain("node/"+victim, "The node was unavailable for", "it was lost", "missed its heartbeats")

	l.lab("stop", leader) // only the agent: its Pods keep running, and a new leader is elected
	l.await(20*time.Second, "a new leader", func() string {
		got := l.try("get", "nodes", "--no-headers")
		for line := range strings.Lines(got.out) {
			if cells := strings.Fields(line); len(cells) > 3 && cells[3] == "yes" && cells[0] != leader {
				return ""
			}
		}
		return got.out + got.err + "."
	})
	l.awaitExplain("pod/"+old, moved[:4]...)
}

func TestExplainCrashingAndPendingPods(t *testing.T) {
	l := startLab(t, 3)
	l.apply(unhealthyManifest, "--no-wait")
	text := l.awaitExplain("pod/ill", "terminated 2 times", "it failed its liveness probe", "500 Internal Server Error", "| ", "Next restart at")
	t.Logf("skein explain pod/ill\n%s", text)
	l.awaitExplain("pod/huge", "0 of 3 nodes can run it", "3 nodes with insufficient memory: needs 400Ti", "Smallest fix: a request of")
	node := l.pod("ill").Spec.NodeName
	l.lab("stop", node)
	l.lab("start", node)
	l.awaitExplain("pod/ill", "it failed its liveness probe") // the reason survives an agent restart
}
