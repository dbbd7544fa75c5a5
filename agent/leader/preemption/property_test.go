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

// A crowd checks each transaction that makes room for a Pod.
type crowd struct {
	w      *leadertest.World
	least  map[string]int        // that the budget of an app keeps ready
	served map[string]bool       // by uid: it has got a node, or nobody wants it any more
	asked  map[string]nomination // by uid
	broken []string
}

type nomination struct {
	name, node string
	priority   int32
	stopped    []string
}

// look hears of a transaction that the store has taken in.
func (c *crowd) look(txn *logv1.Txn) {
	var kept *corev1.Pod
	var stopped []*corev1.Pod
	for _, op := range txn.GetOps() {
		key := state.KeyOf(op.GetKey())
		if key.Kind != object.KindPod || op.GetCheck() {
			continue
		}
		row, there := c.w.Store.Get(key)
		if !there {
			continue
		}
		p, err := object.Decode[corev1.Pod](row)
		switch {
		case err != nil:
			c.broken = append(c.broken, err.Error())
		case p.Spec.NodeName != "" && p.DeletionTimestamp == nil:
			c.served[row.UID] = true
			c.taken(p)
		case p.Status.NominatedNodeName != "" && p.Spec.NodeName == "":
			kept = p
		case p.DeletionTimestamp != nil:
			stopped = append(stopped, p)
		}
	}
	if kept == nil || len(stopped) == 0 {
		return
	}
	one := c.asked[string(kept.UID)]
	one.name, one.node, one.priority = kept.Name, kept.Status.NominatedNodeName, valueOf(c.w, kept)
	for _, p := range stopped {
		if one.stopped = append(one.stopped, p.Name); valueOf(c.w, p) >= one.priority {
			c.broken = append(c.broken, fmt.Sprintf("%s of %d is stopped for %s of %d", p.Name, valueOf(c.w, p), kept.Name, one.priority))
		}
		if p.Spec.NodeName != one.node {
			c.broken = append(c.broken, fmt.Sprintf("%s is stopped on %s, room is kept on %s", p.Name, p.Spec.NodeName, one.node))
		}
		app := p.Labels["app"]
		if ready := c.w.ReadyPods(app); ready < c.least[app] {
			c.broken = append(c.broken, fmt.Sprintf("%s is stopped for %s, and %d others are ready, not %d", p.Name, kept.Name, ready, c.least[app]))
		}
	}
	c.asked[string(kept.UID)] = one
}

// taken notes who gets a node: room that was made there for a less important Pod may be gone with it.
func (c *crowd) taken(p *corev1.Pod) {
	for uid, one := range c.asked {
		if one.node == p.Spec.NodeName && one.priority < valueOf(c.w, p) {
			c.served[uid] = true
		}
	}
}

func valueOf(w *leadertest.World, p *corev1.Pod) int32 {
	if p.Spec.Priority != nil {
		return *p.Spec.Priority
	}
	return int32(slices.Index(ranks, p.Spec.PriorityClassName)) //nolint:gosec // small
}

// ranks are classes; the value of each is its place.
var ranks = []string{"", "some", "more", "most"}

// In a full cluster of many priorities, Pods that end slowly, budgets and changing leaders: a Pod is
// stopped only within its budget, and only for one that then runs, unless people or one that is more
// important come in between. It comes to rest, and then nobody waits whom stopping others would help.
func TestNoPodIsStoppedInVain(t *testing.T) {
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
				for i, name := range ranks[1:] {
					w.PutPriorityClass(name, int32(i+1))
				}
				c := &crowd{w: w, least: map[string]int{}, served: map[string]bool{}, asked: map[string]nomination{}}
				w.Watch(c.look)
				shape := make([]func(*appsv1.Deployment), 6)
				slow := make([]func(*appsv1.Deployment), len(shape))
				for i := range shape {
					shape[i], slow[i] = leadertest.CPUAndPriority(fmt.Sprintf("%dm", 300+100*r.IntN(25)), ranks[r.IntN(len(ranks))]), endingAfter(int64(r.IntN(12)))
				}
				for range 25 {
					i := r.IntN(len(shape))
					app := fmt.Sprintf("d%d", i)
					if n := r.IntN(3); c.least[app] == 0 && n > 0 && r.IntN(3) == 0 {
						w.PutBudget(app, n)
						w.Advance(time.Second)
						c.least[app] = n
					}
					w.Deploy(app, int32(r.IntN(7)), "web:v1", shape[i], slow[i]) //nolint:gosec // small
					w.Advance(time.Duration(r.IntN(8000)) * time.Millisecond)
					if r.IntN(5) == 0 {
						w.StopLeader()
						w.StartLeader()
					}
				}
				w.Advance(5 * time.Minute)
				there := map[string]bool{}
				for _, p := range w.Pods() {
					there[string(p.UID)] = true
					if p.Status.NominatedNodeName != "" || p.DeletionTimestamp != nil {
						c.broken = append(c.broken, fmt.Sprintf("%s waits for room on %q", p.Name, p.Status.NominatedNodeName))
					}
					if refused, _ := w.Leader().Refusal(object.KeyOf(p)); p.Spec.NodeName == "" && refused != nil && refused.Outlook != nil && refused.Outlook.Node != "" && len(refused.Outlook.Budgets) == 0 {
						c.broken = append(c.broken, fmt.Sprintf("%s waits, though stopping %v would help", p.Name, refused.Outlook.Victims))
					}
				}
				for uid, one := range c.asked {
					stops.Add(int64(len(one.stopped)))
					if there[uid] && !c.served[uid] {
						c.broken = append(c.broken, fmt.Sprintf("%s were stopped for %s, which does not run", strings.Join(one.stopped, ", "), one.name))
					}
				}
				for _, why := range c.broken {
					t.Error(why)
				}
			})
		})
	}
}
