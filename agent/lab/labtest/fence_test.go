//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const exclusiveWriter = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: writer}
spec:
  replicas: 1
  selector: {matchLabels: {app: writer}}
  template:
    metadata:
      labels: {app: writer}
      annotations: {skein.dev/exclusive: "true"}
    spec:
      containers:
      - {name: c, image: "skein/demo:v1"}
`

// fenceTimeout is how long an exclusive Pod may take to be replaced. The leader waits until 11 s
// after the last lease renewal, which is up to a second old, and then the new Pod has to start.
// Each newly elected leader restarts the wait, and a busy host may see several elections.
const fenceTimeout = 60 * time.Second

// containerMonitor checks every 20 ms which nodes run container processes.
type containerMonitor struct {
	stop, done chan struct{}

	mu       sync.Mutex
	overlaps []string
	since    map[string]time.Time // start of each node's current run
	last     map[string]time.Time
}

func (l *lab) monitorContainers() *containerMonitor {
	m := &containerMonitor{stop: make(chan struct{}), done: make(chan struct{}), since: map[string]time.Time{}, last: map[string]time.Time{}}
	l.Cleanup(m.close)
	go func() {
		defer close(m.done)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-m.stop:
				return
			case <-tick.C:
			}
			m.sample(l.T)
		}
	}()
	return m
}

func (m *containerMonitor) sample(t *testing.T) {
	var runs []string
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range []string{"n1", "n2", "n3"} {
		if len(processes(t, n)) == 0 {
			delete(m.since, n)
			continue
		}
		runs = append(runs, n)
		if m.since[n].IsZero() {
			m.since[n] = now
		}
		m.last[n] = now
	}
	if len(runs) > 1 {
		m.overlaps = append(m.overlaps, fmt.Sprint(now.Format("15:04:05.000"), runs))
	}
}

func (m *containerMonitor) close() {
	select {
	case <-m.stop:
	default:
		close(m.stop)
	}
	<-m.done
}

func (m *containerMonitor) times(node string) (since, last time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.since[node], m.last[node]
}

// awaitWriterOn waits until the exclusive Pod is ready on one of nodes, and returns that node.
func (l *lab) awaitWriterOn(nodes ...string) string {
	l.Helper()
	node := ""
	l.await(fenceTimeout, "the Pod to be ready on "+fmt.Sprint(nodes), func() string {
		var list corev1.PodList
		got := l.try("get", "pods", "-l", "app=writer", "-o", "json")
		if err := json.Unmarshal([]byte(got.out), &list); err != nil {
			return got.err // the request may have gone to the killed agent
		}
		for _, p := range list.Items {
			node = p.Spec.NodeName
			if p.DeletionTimestamp == nil && isReady(&p) && slices.Contains(nodes, node) {
				return ""
			}
		}
		return "the Pod is on " + node + "."
	})
	return node
}

// move moves the exclusive Pod to the given node.
func (l *lab) move(to string) {
	l.Helper()
	for _, n := range []string{"n1", "n2", "n3"} {
		if n != to {
			l.skein("node", "cordon", n)
		}
	}
	l.skein("restart", "deploy/writer", "--timeout", "30s")
	l.awaitWriterOn(to)
	for _, n := range []string{"n1", "n2", "n3"} {
		if n != to {
			l.skein("node", "uncordon", n)
		}
	}
}

func TestExclusivePodNeverRunsTwice(t *testing.T) {
	signal := func(sig syscall.Signal) func(*lab, string) {
		return func(l *lab, node string) {
			l.Helper()
			if err := syscall.Kill(l.agentPID(node), sig); err != nil {
				l.Fatal(err)
			}
		}
	}
	for name, test := range map[string]struct {
		leader bool // partition the leader instead of a follower
		then   func(l *lab, isolated string)
		after  func(l *lab, isolated string)
	}{
		"follower partitioned":                    {},
		"leader partitioned":                      {leader: true},
		"follower partitioned and agent killed":   {then: signal(syscall.SIGKILL)},
		"follower partitioned and agent paused":   {then: signal(syscall.SIGSTOP), after: signal(syscall.SIGCONT)},
		"leader partitioned and agent paused":     {leader: true, then: signal(syscall.SIGSTOP), after: signal(syscall.SIGCONT)},
		"follower partitioned and leader changed": {then: changeLeader},
	} {
		t.Run(name, func(t *testing.T) {
			l := startLab(t, 3)
			l.apply(exclusiveWriter, "--timeout", "30s")
			leader, isolated := l.leader()
			if test.leader {
				isolated = leader
			}
			m := l.monitorContainers()
			l.move(isolated)
			var others []string
			for _, n := range []string{"n1", "n2", "n3"} {
				if n != isolated {
					others = append(others, n)
				}
			}
			cut := time.Now()
			l.lab("partition", others[0]+","+others[1], isolated)
			if test.then != nil {
				test.then(l, isolated)
			}
			node := l.awaitWriterOn(others...)
			since, _ := m.times(node)
			_, last := m.times(isolated)
			t.Logf("after the partition: killed at %.2f s, started on %s at %.2f s", last.Sub(cut).Seconds(), node, since.Sub(cut).Seconds())
			if last.Sub(cut) < 7*time.Second || since.Sub(last) < 100*time.Millisecond {
				t.Errorf("the Pod was killed after %v and its replacement started %v later, want at least 7s and 100ms", last.Sub(cut), since.Sub(last))
			}
			if test.after != nil {
				test.after(l, isolated)
			}
			l.lab("heal")
			l.awaitNode(recoveryTimeout, isolated, "True AgentReady")
			l.awaitWriterOn(others...)
			m.close()
			if len(m.overlaps) > 0 {
				t.Errorf("the Pod ran on two nodes at once in %d samples, first at %s", len(m.overlaps), m.overlaps[0])
			}
		})
	}
}

// changeLeader kills the leader's agent while another node is partitioned.
func changeLeader(l *lab, isolated string) {
	l.Helper()
	leader, _ := l.leader()
	if leader == isolated {
		l.Fatal("the isolated node is the leader")
	}
	if err := syscall.Kill(l.agentPID(leader), syscall.SIGKILL); err != nil {
		l.Fatal(err)
	}
}

func TestFencedPodReportsLeaseLost(t *testing.T) {
	l := startLab(t, 1)
	l.apply(exclusiveWriter, "--timeout", "30s")
	pods := l.pods("app=writer")
	if len(pods) != 1 {
		t.Fatalf("%d Pods, want 1", len(pods))
	}
	before := processes(t, "n1")
	// A paused agent does not renew the Pod's lease. When the agent resumes, it finds that the Pod
	// was killed and restarts the Pod under a new lease.
	if err := syscall.Kill(l.agentPID("n1"), syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	for len(processes(t, "n1")) > 0 && time.Since(start) < fenceTimeout {
		pause := time.NewTimer(20 * time.Millisecond)
		<-pause.C
	}
	took := time.Since(start)
	if err := syscall.Kill(l.agentPID("n1"), syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if took < 8*time.Second || took > 11*time.Second {
		t.Errorf("%v was killed after %v, want 9 to 10 s", before, took)
	}
	l.await(fenceTimeout, "the Pod to restart with reason LeaseLost", func() string {
		p := l.pods("app=writer")[0]
		term := firstStatus(&p).LastTerminationState.Terminated
		if !isReady(&p) || term == nil || term.Reason != "LeaseLost" {
			return fmt.Sprintf("ready %v, %+v", isReady(&p), term)
		}
		return ""
	})
}
