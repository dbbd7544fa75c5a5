package preemption_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A checker validates each transaction that preempts Pods.
type checker struct {
	w            *leadertest.World
	minAvailable map[string]int        // minAvailable of each app's budget
	served       map[string]bool       // by UID: the Pod was bound, or a higher-priority Pod took its capacity
	nominations  map[string]nomination // by UID
	violations   []string
}

type nomination struct {
	name, node string
	priority   int32
	stopped    []string
}

// observe checks a committed transaction.
func (c *checker) observe(txn *logv1.Txn) {
	var nominee *corev1.Pod
	var stopped []*corev1.Pod
	for _, op := range txn.GetOps() {
		key := state.KeyOf(op.GetKey())
		if key.Kind != object.KindPod || op.GetCheck() {
			continue
		}
		row, exists := c.w.Store.Get(key)
		if !exists {
			continue
		}
		p, err := object.Decode[corev1.Pod](row)
		switch {
		case err != nil:
			c.violations = append(c.violations, err.Error())
		case p.Spec.NodeName != "" && p.DeletionTimestamp == nil:
			c.served[row.UID] = true
			c.recordBinding(p)
		case p.Status.NominatedNodeName != "" && p.Spec.NodeName == "":
			nominee = p
		case p.DeletionTimestamp != nil:
			stopped = append(stopped, p)
		}
	}
	if nominee == nil || len(stopped) == 0 {
		return
	}
	nom := c.nominations[string(nominee.UID)]
	nom.name = nominee.Name
	nom.node = nominee.Status.NominatedNodeName
	nom.priority = priorityOf(c.w, nominee)
	for _, p := range stopped {
		nom.stopped = append(nom.stopped, p.Name)
		if priorityOf(c.w, p) >= nom.priority {
			c.violations = append(c.violations, fmt.Sprintf("%s (priority %d) was preempted for %s (priority %d)", p.Name, priorityOf(c.w, p), nominee.Name, nom.priority))
		}
		if p.Spec.NodeName != nom.node {
			c.violations = append(c.violations, fmt.Sprintf("%s was preempted on %s, but the nominated node is %s", p.Name, p.Spec.NodeName, nom.node))
		}
		app := p.Labels["app"]
		if ready := c.w.ReadyPods(app); ready < c.minAvailable[app] {
			c.violations = append(c.violations, fmt.Sprintf("%s was preempted for %s, leaving %d ready Pods, want %d", p.Name, nominee.Name, ready, c.minAvailable[app]))
		}
	}
	c.nominations[string(nominee.UID)] = nom
}

// recordBinding handles a Pod that was bound to a node. The Pod may have taken capacity that was
// freed for a lower-priority Pod.
func (c *checker) recordBinding(p *corev1.Pod) {
	for uid, nom := range c.nominations {
		if nom.node == p.Spec.NodeName && nom.priority < priorityOf(c.w, p) {
			c.served[uid] = true
		}
	}
}

func priorityOf(w *leadertest.World, p *corev1.Pod) int32 {
	if p.Spec.Priority != nil {
		return *p.Spec.Priority
	}
	return int32(slices.Index(priorityClasses, p.Spec.PriorityClassName))
}

// priorityClasses lists the class names. Each class's value is its index.
var priorityClasses = []string{"", "some", "more", "most"}

// This test uses a full cluster with many priorities, slowly terminating Pods, budgets and leader
// changes. A Pod may be preempted only within its budget, and only for a Pod that then runs, unless
// a user or a higher-priority Pod intervenes. The cluster must converge to a state in which
// preemption would help no pending Pod.
func TestNoUnnecessaryPreemption(t *testing.T) {
	t.Parallel()
	var seeds, stops atomic.Int64
	t.Cleanup(func() { // runs after the parallel subtests
		if stops.Load() < seeds.Load() {
			t.Errorf("only %d Pods were preempted in %d clusters: the clusters are not full", stops.Load(), seeds.Load())
		}
	})
	for seed := range leadertest.Seeds(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				seeds.Add(1)
				r := rand.New(rand.NewPCG(seed, 11))
				for i, name := range priorityClasses[1:] {
					w.PutPriorityClass(name, int32(i+1))
				}
				c := &checker{w: w, minAvailable: map[string]int{}, served: map[string]bool{}, nominations: map[string]nomination{}}
				w.Watch(c.observe)
				shape := make([]func(*appsv1.Deployment), 6)
				slow := make([]func(*appsv1.Deployment), len(shape))
				for i := range shape {
					shape[i] = leadertest.CPUAndPriority(fmt.Sprintf("%dm", 300+100*r.IntN(25)), priorityClasses[r.IntN(len(priorityClasses))])
					slow[i] = preStopSleep(int64(r.IntN(12)))
				}
				for range 25 {
					i := r.IntN(len(shape))
					app := fmt.Sprintf("d%d", i)
					if n := r.IntN(3); c.minAvailable[app] == 0 && n > 0 && r.IntN(3) == 0 {
						w.PutBudget(app, n)
						w.Advance(time.Second)
						c.minAvailable[app] = n
					}
					w.Deploy(app, int32(r.IntN(7)), "web:v1", shape[i], slow[i])
					w.Advance(time.Duration(r.IntN(8000)) * time.Millisecond)
					if r.IntN(5) == 0 {
						w.StopLeader()
						w.StartLeader()
					}
				}
				w.Advance(5 * time.Minute)
				exists := map[string]bool{}
				for _, p := range w.Pods() {
					exists[string(p.UID)] = true
					if p.Status.NominatedNodeName != "" || p.DeletionTimestamp != nil {
						c.violations = append(c.violations, fmt.Sprintf("%s is still terminating or nominated to %q", p.Name, p.Status.NominatedNodeName))
					}
					if refused, _ := w.Leader().Refusal(object.KeyOf(p)); p.Spec.NodeName == "" && refused != nil && refused.Outlook != nil && refused.Outlook.Node != "" && len(refused.Outlook.Budgets) == 0 {
						c.violations = append(c.violations, fmt.Sprintf("%s is pending although preempting %v would help", p.Name, refused.Outlook.Victims))
					}
				}
				for uid, nom := range c.nominations {
					stops.Add(int64(len(nom.stopped)))
					if exists[uid] && !c.served[uid] {
						c.violations = append(c.violations, fmt.Sprintf("%s were preempted for %s, which does not run", strings.Join(nom.stopped, ", "), nom.name))
					}
				}
				for _, violation := range c.violations {
					t.Error(violation)
				}
			})
		})
	}
}
