//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/failover/failovertest"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Each power cut is compared with the prediction of "skein doctor failover", unless the test calls
// killUnpredicted. The comparison runs in the background, so that the test can watch the failover.
// Commands that would change the outcome wait for it.

const (
	// predictionTimeout is how long the cluster may take to match a prediction.
	predictionTimeout = 90 * time.Second
	// maxPredictedDelay includes the wait for a lease, but not the delay of a volume's failover.
	maxPredictedDelay = 15 * time.Second
)

// A powerCut is a prediction that is being compared with the cluster.
type powerCut struct {
	l          *lab
	prediction *skeinv1.NodeFailover
	before     []corev1.Pod
	flapping   bool // a node gets no Pods until a time that may fall within the failover

	abandon func()
	stop    <-chan struct{}
	done    chan struct{}
	diffs   []string // set when done is closed
}

// killUnpredicted cuts the power of nodes without a prediction. why names the other fault or
// change that makes the outcome differ from that of one failure in a steady cluster.
func (l *lab) killUnpredicted(why string, nodes ...string) {
	l.Helper()
	l.Logf("cutting the power of %s without a prediction, because %s", strings.Join(nodes, ", "), why)
	for _, node := range nodes {
		l.cutPower(node)
	}
}

func (l *lab) cutPower(node string) {
	l.Helper()
	if l.hosts {
		l.skeind("lab", "hosts", "kill", "--name", name, node)
	} else {
		l.skeind("lab", "kill", "--name", name, node)
	}
}

// predictPowerCut prepares to cut a node's power. Tests that measure time call it before they start
// the clock; the others use l.lab("kill", node).
func (l *lab) predictPowerCut(node string) *powerCut {
	l.Helper()
	l.awaitPrediction()
	stop := make(chan struct{})
	c := &powerCut{l: l, stop: stop, abandon: sync.OnceFunc(func() { close(stop) }), done: make(chan struct{})}
	l.await(time.Minute, "a prediction for "+node, func() string {
		got := l.try("doctor", "failover", node, "-o", "json")
		var resp skeinv1.PredictFailoverResponse
		if err := protojson.Unmarshal([]byte(got.out), &resp); err != nil || len(resp.GetNodes()) != 1 {
			return fmt.Sprintf("%v\n%s%s", err, got.out, got.err)
		}
		c.prediction = resp.GetNodes()[0]
		if want := min(int(c.prediction.GetProblems()), 1); got.code != want {
			l.Errorf("doctor failover: exit code %d, want %d\n%s", got.code, want, got.out)
		}
		var err error
		c.flapping = strings.Contains(l.try("status").out, "is flapping")
		if c.before, err = c.pods(); err != nil {
			return err.Error()
		}
		return ""
	})
	return c
}

// kill cuts the power and starts the comparison.
func (c *powerCut) kill() {
	l := c.l
	l.Helper()
	if c.flapping {
		l.killUnpredicted("a node is flapping", c.prediction.GetNode())
		return
	}
	l.cutPower(c.prediction.GetNode())
	l.mu.Lock()
	l.cut = c
	l.mu.Unlock()
	l.Cleanup(l.awaitPrediction)
	go func() {
		defer close(c.done)
		for start := time.Now(); time.Since(start) < predictionTimeout; {
			c.diffs = c.compare(time.Since(start))
			if len(c.diffs) == 0 {
				return
			}
			select {
			case <-c.stop:
				c.diffs = nil
				return
			case <-time.After(500 * time.Millisecond):
			}
		}
	}()
}

func (c *powerCut) get(into any, args ...string) error {
	out, err := c.l.command("skein", append(append([]string{"get"}, args...), "-o", "json", "--request-timeout", "5s")...).Output()
	if err != nil {
		return fmt.Errorf("get %s: %w", args[0], err)
	}
	return json.Unmarshal(out, into)
}

func (c *powerCut) pods() ([]corev1.Pod, error) {
	var list corev1.PodList
	err := c.get(&list, "pods", "-A")
	return list.Items, err
}

func (c *powerCut) isLost() bool {
	var n corev1.Node
	return c.get(&n, "node", c.prediction.GetNode()) == nil && core.NodeLost(&n)
}

// compare returns how the cluster differs from the prediction now.
func (c *powerCut) compare(elapsed time.Duration) []string {
	if !c.prediction.GetQuorum().GetKept() {
		if elapsed < 5*time.Second {
			return []string{"an election may still succeed"}
		}
		cmd := c.l.command("skein", "doctor", "failover")
		out, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != exitNoLeader {
			return []string{"predicted the loss of quorum, but got: " + string(out)}
		}
		return nil
	}
	if !c.isLost() {
		return []string{"predicted a quorum, but no leader has declared the node lost"}
	}
	after, err := c.pods()
	if err != nil {
		return []string{err.Error()}
	}
	return failovertest.Compare(c.prediction, c.before, after, maxPredictedDelay)
}

// awaitPrediction waits for the comparison of the last power cut, and reports its result.
func (l *lab) awaitPrediction() {
	l.mu.Lock()
	c := l.cut
	l.cut = nil
	l.mu.Unlock()
	if c == nil {
		return
	}

	<-c.done
	if len(c.diffs) > 0 {
		l.Errorf("the failure of %s differs from its prediction:\n%s\n%s", c.prediction.GetNode(), strings.Join(c.diffs, "\n"), protojson.Format(c.prediction))
	}
}

// beforeCommand waits for the comparison of a power cut if a command could change its outcome.
func (l *lab) beforeCommand(program string, args []string) {
	l.mu.Lock()
	c := l.cut
	l.mu.Unlock()
	starts := func(commands ...string) bool {
		return slices.ContainsFunc(commands, func(words string) bool { return strings.HasPrefix(strings.Join(args, " ")+" ", words+" ") })
	}
	switch {
	case c == nil:
	case program == "skeind" && starts("lab heal", "lab up", "lab start", "lab kill", "lab stop", "lab partition"):
		if !c.prediction.GetQuorum().GetKept() || !c.isLost() {
			l.Logf("the power cut of %s ends before a verdict, so its comparison ends too", c.prediction.GetNode())
			c.abandon()
		}
		l.awaitPrediction()
	case program == "skein" && c.prediction.GetQuorum().GetKept() && starts("apply", "delete", "drain", "node rm", "node drain", "restart", "run", "scale", "volume failover"):
		l.awaitPrediction()
	}
}
