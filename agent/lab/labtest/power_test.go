//go:build lab

package labtest

import (
	"encoding/json"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

// recoveryTimeout is how long Pods may be missing after their node is lost. The documented time is
// 3 s; the rest is slack for a busy host.
const recoveryTimeout = 10 * time.Second

func runWeb(l *lab, replicas string) {
	l.Helper()
	l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", replicas, "--port", "8080", "--timeout", "30s")
}

func TestDeploymentSpreadsEvenly(t *testing.T) {
	l := startLab(t, 3)
	start := time.Now()
	runWeb(l, "6")
	t.Logf("six replicas were ready after %.2f s", time.Since(start).Seconds())
	if diff := cmp.Diff(map[string]int{"n1": 2, "n2": 2, "n3": 2}, spread(l.pods("app=web"))); diff != "" {
		t.Errorf("Pods on nodes (-want +got):\n%s", diff)
	}
	voters := 0
	for _, n := range l.nodes() {
		if n.Labels["skein.dev/voter"] == "true" {
			voters++
		}
	}
	if voters != 3 {
		t.Errorf("got %d voters, want 3", voters)
	}
	contains(l, "status", l.skein("status"), "6 of 6", "No problems found", "tolerates the loss of 1 node")
	l.skein("scale", "deploy/web", "--replicas", "3")
	l.awaitSpread(10*time.Second, "app=web", map[string]int{"n1": 1, "n2": 1, "n3": 1})
}

func TestFollowerPowerLossMovesPods(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "6")
	leader, victim := l.leader()
	before := l.pods("app=web")
	cut := l.predictPowerCut(victim)
	start := time.Now()
	cut.kill()
	want := map[string]int{"n1": 3, "n2": 3, "n3": 3}
	delete(want, victim)
	l.awaitSpread(recoveryTimeout, "app=web", want)
	t.Logf("a follower lost power: all Pods were ready on other nodes after %.2f s", time.Since(start).Seconds())
	l.awaitNode(time.Second, victim, "Unknown NodeLost")
	text := l.skein("describe", "node", victim)
	contains(l, "describe node", text, "NodeLost", "missed its heartbeats", leader)
	l.awaitEvents("NodeLost", "Replaced", "node/"+victim)
	after := map[string]string{}
	for _, p := range l.pods("app=web") {
		after[p.Name] = p.Spec.NodeName
	}
	for _, p := range before {
		if p.Spec.NodeName != victim && after[p.Name] != p.Spec.NodeName {
			t.Errorf("Pod %s moved from healthy node %s to %q", p.Name, p.Spec.NodeName, after[p.Name])
		}
	}

	l.lab("heal")
	took := l.awaitNode(recoveryTimeout, victim, "True AgentReady")
	t.Logf("the node was ready %.2f s after its agent responded", took.Seconds())
	if got := processes(t, victim); len(got) != 0 {
		t.Errorf("%s came back with extra containers: %v", victim, got)
	}
	if diff := cmp.Diff(want, spread(l.pods("app=web"))); diff != "" {
		t.Errorf("Pods moved back (-want +got):\n%s", diff)
	}
}

func TestWritesContinueAfterLeaderPowerLoss(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "6")
	leader, _ := l.leader()
	cut := l.predictPowerCut(leader)
	start := time.Now()
	cut.kill()
	l.await(recoveryTimeout, "a write to succeed", func() string {
		if got := l.try("label", "deploy/web", "seen=after"); got.code != 0 {
			return got.err + "."
		}
		return ""
	})
	t.Logf("the leader lost power: a write was accepted after %.2f s", time.Since(start).Seconds())
	want := map[string]int{"n1": 3, "n2": 3, "n3": 3}
	delete(want, leader)
	l.awaitSpread(recoveryTimeout, "app=web", want)
	t.Logf("all Pods were ready on other nodes after %.2f s", time.Since(start).Seconds())
	l.lab("heal")
	l.awaitNode(recoveryTimeout, leader, "True AgentReady")
	l.await(20*time.Second, "three voters", func() string {
		var list corev1.NodeList
		got := l.try("get", "nodes", "-o", "json")
		if err := json.Unmarshal([]byte(got.out), &list); err != nil {
			return got.err
		}
		voters := map[string]bool{}
		for _, n := range list.Items {
			if n.Labels["skein.dev/voter"] == "true" {
				voters[n.Name] = true
			}
		}
		return cmp.Diff(map[string]bool{"n1": true, "n2": true, "n3": true}, voters)
	})
}

func TestClusterSurvivesTotalPowerLoss(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "6")
	l.skein("label", "deploy/web", "kept=yes")
	uids := func() map[string]string {
		out := map[string]string{}
		for _, kind := range []string{"deployments", "nodes", "namespaces", "revisions"} {
			var list struct {
				Items []struct {
					Metadata struct{ Name, UID string }
				}
			}
			l.object(&list, kind)
			for _, i := range list.Items {
				out[kind+"/"+i.Metadata.Name] = i.Metadata.UID
			}
		}
		return out
	}
	before := uids()
	l.killUnpredicted("all nodes fail together", threeNodes...)
	start := time.Now()
	l.lab("up")
	l.await(30*time.Second, "six ready Pods", func() string {
		total := 0
		for n := range maps.Values(spread(l.pods("app=web"))) {
			total += n
		}
		return cmp.Diff(6, total)
	})
	t.Logf("after the power came back, six Pods were ready in %.2f s", time.Since(start).Seconds())
	if diff := cmp.Diff(before, uids()); diff != "" {
		t.Errorf("objects (-before +after):\n%s", diff)
	}
	contains(l, "labels", l.skein("get", "deploy", "web", "-o", "yaml"), "kept: \"yes\"")
	for _, p := range l.pods("app=web") {
		l.await(10*time.Second, "logs of "+p.Name, func() string { // the Pod may not have logged anything yet
			if text := l.skein("logs", p.Name); !strings.Contains(text, "listening on") {
				return "got " + strconv.Quote(text)
			}
			return ""
		})
	}
}

func TestTwoNodeClusterFailures(t *testing.T) {
	l := startLab(t, 2)
	runWeb(l, "4")
	voter, other := l.leader()
	cut := l.predictPowerCut(other)
	start := time.Now()
	cut.kill()
	l.awaitSpread(recoveryTimeout+3*time.Second, "app=web", map[string]int{voter: 4})
	took := time.Since(start)
	t.Logf("the non-voter lost power: its Pods were ready on the voter after %.2f s", took.Seconds())
	if took < 3*time.Second {
		t.Errorf("the node was declared lost after %v, want at least 3 s", took)
	}
	l.lab("heal")
	l.awaitNode(recoveryTimeout, other, "True AgentReady")
	l.skein("scale", "deploy/web", "--replicas", "6")
	l.awaitSpread(recoveryTimeout, "app=web", map[string]int{voter: 4, other: 2})
	before := processes(t, other)

	l.lab("kill", voter)
	l.await(recoveryTimeout, "a write that is refused for lack of a voter", func() string {
		// Until the survivor notices the failure, it forwards the write, and reports that the leader does not respond.
		got := l.try("scale", "deploy/web", "--replicas", "1", "--timeout", "3s")
		if got.code != 7 {
			t.Fatalf("skein scale: exit code %d, want 7\n%s%s", got.code, got.out, got.err)
		}
		if !strings.Contains(got.err, "no voter is reachable") {
			return got.err
		}
		return ""
	})
	l.expectError(7, "cannot verify your token", "get", "pods") // root on the local socket, below, needs no token
	contains(l, "get pods through the local socket", l.tryOn(other, "get", "pods").out, "web-")
	if diff := cmp.Diff(before, processes(t, other)); diff != "" || len(before) != 2 {
		t.Errorf("got containers %v on the survivor, want the original two (-before +after):\n%s", before, diff)
	}
}
