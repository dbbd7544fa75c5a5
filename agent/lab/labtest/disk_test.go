//go:build lab

package labtest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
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

// diskFaults lists the injected faults and the node condition that each one causes.
var diskFaults = []struct {
	state     string
	condition corev1.NodeConditionType
	message   string
	writes    bool // a single-node cluster still accepts writes
}{
	{"full", corev1.NodeDiskPressure, "is full", true},
	{"slow", "DiskSlow", "is slow", true},
	{"hang", "DiskSlow", "is not responding", false},
	{"ro", "DiskReadOnly", "is read-only", false},
}

// writers write continuously through one node. Each write adds a distinct label.
type writers struct {
	l      *lab
	node   string
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu    sync.Mutex
	acked []string // labels
}

func (l *lab) startWriters(node string) *writers {
	ctx, cancel := context.WithCancel(l.Context())
	w := &writers{l: l, node: node, cancel: cancel}
	runID := time.Now().UnixMilli()
	for writer := range 2 {
		w.wg.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				label := fmt.Sprintf("w%d-%d-%d", runID, writer, i) // must be unique; an existing label would be a no-op
				writeCtx, done := context.WithTimeout(ctx, 6*time.Second)
				cmd := l.command("skein", "--socket", l.dir+"/"+node+"/skein.sock", "label", "deploy/web", label+"=x")
				if err := cmd.Start(); err == nil {
					exited := make(chan error, 1)
					go func() { exited <- cmd.Wait() }()
					select {
					case err = <-exited:
					case <-writeCtx.Done():
						_ = cmd.Process.Kill()
						err = <-exited
					}
					if err == nil {
						w.mu.Lock()
						w.acked = append(w.acked, label)
						w.mu.Unlock()
					}
				}
				done()
				select {
				case <-ctx.Done():
				case <-time.After(100 * time.Millisecond):
				}
			}
		})
	}
	l.Cleanup(w.stop)
	return w
}

func (w *writers) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.acked)
}

func (w *writers) stop() {
	w.cancel()
	w.wg.Wait()
}

// verify stops the writers and checks that no acknowledged write was lost.
func (w *writers) verify() {
	w.l.Helper()
	w.stop()
	var web struct {
		Metadata struct{ Labels map[string]string }
	}
	w.l.object(&web, "deploy", "web")
	lost := slices.DeleteFunc(slices.Clone(w.acked), func(label string) bool { return web.Metadata.Labels[label] == "x" })
	if len(lost) > 0 {
		w.l.Errorf("%d writes were acknowledged, but %d are lost: %v", len(w.acked), len(lost), lost)
	}
	w.l.Logf("verified %d acknowledged writes through %s", len(w.acked), w.node)
}

// condition returns the message of a node condition, or "" unless the condition is true.
func condition(n corev1.Node, t corev1.NodeConditionType) string {
	if c := core.NodeCondition(&n, t); c.Status == corev1.ConditionTrue {
		return c.Message
	}
	return ""
}

// getNodeVia reads a Node through the socket of another node, via. On failure it returns the error
// text.
func (l *lab) getNodeVia(via, node string) (n corev1.Node, problem string) {
	got := l.tryOn(via, "get", "node", node, "-o", "json")
	if err := json.Unmarshal([]byte(got.out), &n); got.code != 0 || err != nil {
		return n, got.err + "."
	}
	return n, ""
}

// injectDiskFault injects diskFaults[fault] on victim and checks how the cluster reacts.
func (l *lab) injectDiskFault(w *writers, victim, other string, fault int) {
	l.Helper()
	f := diskFaults[fault]
	before := w.count()
	l.lab("disk", victim, f.state)
	took := l.await(20*time.Second, "node "+victim+" to report its disk fault", func() string {
		n, problem := l.getNodeVia(other, victim)
		if problem == "" && !strings.Contains(condition(n, f.condition), f.message) {
			problem = fmt.Sprint(n.Status.Conditions)
		}
		return problem
	})
	l.await(20*time.Second, "writes to continue", func() string {
		if w.count() < before+10 {
			return fmt.Sprintf("%d writes since the disk of %s failed", w.count()-before, victim)
		}
		return ""
	})
	l.Logf("%s %s: reported after %.1f s", victim, f.state, took.Seconds())
	app := "extra-" + f.state + "-" + victim
	if got := l.tryOn(other, "run", app, "--image", "skein/demo:v1", "--replicas", "3", "--port", "8080", "--timeout", "20s"); got.code != 0 {
		l.Errorf("Pods did not start on other nodes: exit code %d\n%s%s", got.code, got.out, got.err)
	}
	var pods corev1.PodList
	if err := json.Unmarshal([]byte(l.tryOn(other, "get", "pods", "-l", "app="+app, "-o", "json").out), &pods); err != nil {
		l.Error(err)
	}
	for _, p := range pods.Items {
		if p.Spec.NodeName == victim {
			l.Errorf("Pod %s was scheduled on %s, whose disk is faulty", p.Name, victim)
		}
	}
	contains(l, "status", l.tryOn(other, "status").out, "node "+victim+" accepts no new Pods", f.message)
	contains(l, "get nodes", l.tryOn(other, "get", "nodes").out, string(f.condition))
	if n, problem := l.getNodeVia(other, victim); problem != "" || readiness(n) != "True AgentReady" {
		l.Errorf("node %s is %q, want it to stay ready (%s)", victim, readiness(n), problem)
	}
	for _, word := range []string{"NodeLost", "Suspect"} {
		if events := l.tryOn(other, "events").out; strings.Contains(events, word) {
			l.Errorf("unexpected %s event for the node with the faulty disk:\n%s", word, events)
		}
	}
	l.tryOn(other, "delete", "deploy", app)
}

// healDisk clears a disk fault and waits until the node accepts Pods again. Clearing the fault may
// reboot the node.
func (l *lab) healDisk(victim, state string) {
	l.Helper()
	l.lab("disk", victim, "heal")
	took := l.await(30*time.Second, "node "+victim+" to recover", func() string {
		n, problem := l.getNodeVia(victim, victim)
		if problem == "" && readiness(n) != "True AgentReady" {
			problem = readiness(n)
		}
		for _, f := range diskFaults {
			if c := condition(n, f.condition); c != "" {
				problem = c
			}
		}
		return problem
	})
	l.Logf("%s %s: recovered after %.1f s", victim, state, took.Seconds())
}

func TestDiskFaultLosesNoWritesOrNodes(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			l := startLab(t, 3, "--disk", "2G")
			runWeb(l, "3")
			l.awaitVoters(3)
			restarts := l.restarts()
			for i, f := range diskFaults {
				leader, victim := l.leader()
				if role == "leader" {
					victim = leader
				}
				names := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(n string) bool { return n == victim })
				w := l.startWriters(names[0])
				l.await(recoveryTimeout, "the first writes", func() string {
					if w.count() < 3 {
						return "none yet"
					}
					return ""
				})
				l.injectDiskFault(w, victim, names[1], i)
				if now, _ := l.leader(); role == "leader" && now == victim && (f.state == "hang" || f.state == "ro") {
					t.Errorf("%s is still the leader although its disk is not writable", victim)
				}
				if f.state == "ro" { // check now: healing this fault reboots the node
					now := l.restarts()
					maps.DeleteFunc(now, func(pod string, _ int32) bool { return strings.HasPrefix(pod, "extra") })
					if diff := cmp.Diff(restarts, now); diff != "" {
						t.Errorf("containers were restarted (-before +after):\n%s", diff)
					}
				}
				l.healDisk(victim, f.state)
				w.verify()
				if t.Failed() {
					return
				}
			}
		})
	}
}

func TestSingleNodeSurvivesDiskFaults(t *testing.T) {
	l := startLab(t, 1, "--disk", "2G")
	runWeb(l, "2")
	for _, f := range diskFaults {
		w := l.startWriters("n1")
		l.await(recoveryTimeout, "the first writes", func() string {
			if w.count() < 3 {
				return "none yet"
			}
			return ""
		})
		l.lab("disk", "n1", f.state)
		l.Logf("injected disk fault %s at %s, after %d writes", f.state, time.Now().Format(time.TimeOnly), w.count())
		took := l.await(20*time.Second, "status to report the disk fault", func() string {
			if got := l.tryOn("n1", "status"); !strings.Contains(got.out, f.message) {
				return got.out + got.err
			}
			return ""
		})
		l.Logf("n1 %s: reported after %.1f s, at %s", f.state, took.Seconds(), time.Now().Format(time.TimeOnly))
		before := w.count()
		start := time.Now()
		if got := l.tryOn("n1", "get", "pods"); got.code != 0 || strings.Contains(got.err, "this data is") {
			t.Errorf("get pods: got exit code %d, want 0 and no warning about stale data\n%s", got.code, got.err)
		}
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("get pods took %v with disk fault %s, want at most 2s", took, f.state)
		}
		l.await(20*time.Second, "writes to continue, if the fault allows it", func() string {
			if f.writes && w.count() < before+3 {
				return fmt.Sprintf("%d writes since disk fault %s", w.count()-before, f.state)
			}
			return ""
		})
		if pods := processes(t, "n1"); len(pods) != 2 {
			t.Errorf("got containers %v, want two", pods)
		}
		l.healDisk("n1", f.state)
		l.await(20*time.Second, "writes to continue", func() string {
			if w.count() < before+3 {
				return fmt.Sprintf("%d writes since the disk fault", w.count()-before)
			}
			return ""
		})
		w.verify()
		if t.Failed() {
			return
		}
	}
	if found, _ := filepath.Glob(filepath.Join(l.dir, "n1", "data", ".reserve")); len(found) == 0 {
		t.Error("the reserve file was not recreated")
	}
}
