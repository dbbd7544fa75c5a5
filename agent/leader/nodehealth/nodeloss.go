package nodehealth

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// maxLost is how many Pods of lost nodes one transaction deals with.
const maxLost = 256

// declareLost writes that nodes are lost, and why, takes their Pods away and makes new
// ones that are placed already, all in one transaction where that is not too
// large: every step through the log in between would be added to the time for
// which the Pods are missing.
func (c *Monitor) declareLost(ctx context.Context, evidence map[string]string) error {
	for try := 0; ; try++ {
		// Whatever keeps changing must not hold up the verdict: then the loops
		// make the new Pods.
		more, err := c.replaceSome(ctx, evidence, try < 3)
		if controller.IsConflict(err) && try < 10 {
			c.Cache.AwaitChange(ctx)
			continue
		}
		if err != nil {
			return err
		}
		if !more {
			return nil
		}
		evidence = nil // is written; the rest is what replaceLost does
		if err := c.replaceLost(ctx, controller.Everything); err != nil {
			return err
		}
	}
}

// replaceLost deals with what is left on lost nodes and on those that are no more: of
// a verdict that an earlier leader wrote, a Pod that was bound meanwhile, or
// what the budget of moves had no room for.
func (c *Monitor) replaceLost(ctx context.Context, _ state.Key) error {
	for try := 0; ; {
		more, err := c.replaceSome(ctx, nil, true)
		switch {
		case controller.IsConflict(err) && try < 5:
			try++
			c.Cache.AwaitChange(ctx)
		case err != nil:
			return err
		case !more:
			c.leasesOver()
			wait := time.Duration(0)
			if due := c.leaseDue(); !due.IsZero() {
				wait = max(time.Until(due), time.Millisecond)
			}
			if c.Throttles.holds(ThrottleMoves) && (wait == 0 || movesPause < wait) {
				wait = movesPause
			}
			if wait > 0 {
				return reconcile.After(wait)
			}
			return nil
		}
	}
}

// replaceSome does so for the nodes of new verdicts and for those whose verdict is
// in the log, and tells whether there is more to do.
func (c *Monitor) replaceSome(ctx context.Context, evidence map[string]string, refill bool) (more bool, err error) {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	l := &nodeLoss{Monitor: c, now: time.Now(), wall: c.Now(), without: map[state.Key]bool{}}
	for _, name := range slices.Sorted(maps.Keys(evidence)) {
		if err := l.verdict(name, evidence[name]); err != nil {
			return false, err
		}
	}
	more = l.gather(evidence)
	l.throttleMoves(more)
	if len(l.ops) == 0 && len(l.pods) == 0 && len(l.exclusive) == 0 && len(l.staying) == 0 {
		return false, nil
	}
	if err := l.endPods(); err != nil {
		return false, err
	}
	if refill {
		if err := l.planOwners(); err != nil {
			return false, err
		}
	}
	if _, err := c.Commit(ctx, l.ops); err != nil {
		return false, err
	}
	c.budget.Spend(l.moves)
	if len(l.exclusive) > 0 {
		c.lost.Add(controller.Everything) // replaceLost waits for their leases
	}
	c.Events.Add(l.events...)
	return more, nil
}

// A nodeLoss is the work on one such transaction.
type nodeLoss struct {
	*Monitor
	now       time.Time
	wall      time.Time // now, by the wall clock
	pods      []*cache.Pod
	exclusive []*cache.Pod // exclusive ones that are to go once their leases have run out
	staying   []*cache.Pod // of which no other takes the place
	why       map[*cache.Pod]string
	without   map[state.Key]bool
	ops       []*logv1.Op
	events    []controller.Event

	bytes   int // of the Pods that are written anew
	moves   int // of pods
	waiting int // Pods for which the budget has no room now
}

func (l *nodeLoss) full() bool {
	return len(l.pods)+len(l.exclusive)+len(l.staying) >= maxLost || l.bytes >= controller.MaxPodBytes
}

// verdict proposes the Node's new condition. A Node that is gone needs none.
func (l *nodeLoss) verdict(name, evidence string) error {
	row, ok := l.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return nil
	}
	op, changed, err := setReadyCondition(row, corev1.ConditionUnknown, object.ReasonNodeLost, evidence, l.wall)
	if err != nil || !changed {
		return err
	}
	l.ops = append(l.ops, op)
	l.events = append(l.events, controller.NewEvent(controller.AboutNode(name, row.UID), corev1.EventTypeWarning, object.ReasonNodeLost, evidence))
	return nil
}

// gather lists the Pods that are lost with their nodes.
func (l *nodeLoss) gather(evidence map[string]string) (more bool) {
	m := l.Cache
	m.Lock()
	defer m.Unlock()
	l.why = map[*cache.Pod]string{}
	m.RecordLosses(evidence, l.wall)
	for name := range evidence {
		m.SetSuspect(name, true)
	}
	left := l.movesLeft()
	var names []string
	for name := range m.ByNode {
		if _, fresh := evidence[name]; fresh || m.Nodes[name] == nil || m.Nodes[name].Lost() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		why, cause := "node "+name+" is lost", workload.NodeLost
		if m.Nodes[name] == nil {
			why, cause = "node "+name+" is not in the cluster", workload.NodeRemoved
		}
		for _, p := range m.ByNode[name].Sorted() {
			if l.owners.Owns(p) && !l.owners.Leaves(p, cause) {
				if p.Ready {
					if l.full() {
						return true
					}
					l.why[p], l.bytes = why, l.bytes+p.Size
					l.staying = append(l.staying, p)
				}
				continue // deleted or not: it may run there
			}
			if !l.owners.Owns(p) && p.Finished() && !p.Deleting {
				continue // what it came to is still worth reading
			}
			move := l.owners.Owns(p) && !p.Deleting && m.Nodes[name] != nil // who removed a node has asked for it
			if move && l.moves == left {
				l.waiting++
				continue
			}
			if p.Exclusive && p.Deleting && !l.takeLease(p) {
				continue // replaceLost comes again when it falls due
			}
			if l.full() {
				return true
			}
			if !p.Deleting && (p.Exclusive || !l.owners.Owns(p)) { // others are deleted
				l.bytes += p.Size
			}
			if move {
				l.moves++
			}
			l.why[p] = why
			if p.Exclusive && l.owners.Owns(p) && !p.Deleting {
				l.exclusive = append(l.exclusive, p)
				continue
			}
			l.pods = append(l.pods, p)
		}
	}
	return l.gatherExpired(evidence)
}

// endPods proposes what becomes of the lost Pods themselves.
func (l *nodeLoss) endPods() error {
	for _, p := range l.exclusive {
		op, err := l.holdForLease(p)
		if err != nil {
			return err
		}
		l.ops = append(l.ops, op)
	}
	for _, p := range l.staying {
		full, err := controller.ReadPod(l.Store, p)
		if err != nil {
			return err
		}
		text := l.why[p] + ", and may still run it: it is not replaced until the node is back; " + core.HowToReplace(full)
		op, err := controller.UnreadyPod(l.Store, p, object.ReasonNodeLost, text, l.wall)
		if err != nil {
			return err
		}
		l.ops = append(l.ops, op)
		l.events = append(l.events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeWarning, object.ReasonNodeLost, text))
	}
	for _, p := range l.pods {
		if l.owners.Owns(p) || p.Deleting {
			l.ops = append(l.ops, object.Delete(p.Key, p.Version))
			l.without[p.Key] = true
			continue
		}
		op, err := controller.FailPod(l.Store, p, object.ReasonNodeLost, l.why[p])
		if err != nil {
			return err
		}
		l.ops = append(l.ops, op)
		l.events = append(l.events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeWarning, object.ReasonNodeLost,
			l.why[p]+", and nobody owns this Pod, so nobody makes it again"))
	}
	return nil
}

// planOwners proposes the next step of every workload that lost something, as if
// that were gone. They see each other's new Pods, so that no node is given more
// than it has.
func (l *nodeLoss) planOwners() error {
	hit := map[state.Key]int{}
	reason := map[state.Key]string{}
	owner := map[state.Key]workload.Planner{}
	m := l.Cache
	m.Lock()
	for _, p := range l.pods {
		if !l.without[p.Key] {
			continue
		}
		m.View.RemovePod(p.Placed().Key)
		if key, ok := l.owners.WorkloadOf(p); ok && (p.Active() || p.Exclusive) {
			hit[key]++
			owner[key], reason[key] = l.owners[p.OwnerKind], l.why[p]
		}
	}
	m.Unlock()
	var made []string
	defer func() { l.restoreView(made) }()
	for _, key := range slices.SortedFunc(maps.Keys(hit), state.Key.Compare) {
		next, err := owner[key].Plan(key, l.without, l.wall)
		if err != nil {
			return err
		}
		if next == nil || controller.Bytes(l.ops)+controller.Bytes(next.Ops) > 3*controller.MaxPodBytes {
			continue // what does not fit is for its own controller
		}
		l.ops = append(l.ops, next.Ops...)
		l.events = append(l.events, controller.NewEvent(next.About, corev1.EventTypeWarning, "Replaced", fmt.Sprintf("replaced %s, as %s", controller.PodsText(hit[key]), reason[key])))
		l.events = append(l.events, next.Events...)
		m.Lock()
		for _, p := range next.Made {
			m.View.PutPod(p)
			made = append(made, p.Key)
		}
		m.Unlock()
	}
	return nil
}

// restoreView makes the view what it was: until the log says so nothing has happened.
func (l *nodeLoss) restoreView(made []string) {
	m := l.Cache
	m.Lock()
	defer m.Unlock()
	for _, key := range made {
		m.View.RemovePod(key)
	}
	for _, p := range l.pods {
		if m.Pods[p.Key] == p && p.Holds() {
			m.View.PutPod(p.Placed())
		}
	}
}
