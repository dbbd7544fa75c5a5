package disruption

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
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

// A drainState is a node that Pods are to leave.
type drainState struct {
	cache.DrainRequest
	since    time.Time // when this leader heard of the fault
	until    time.Time // when leaving ends, by the clock that durations are measured with
	returned bool      // its machine has been down and is there again
}

// failingFor is how long a node must have failed before its Pods leave it.
const failingFor = time.Minute

// nodeChanged notes what a Node says now.
func (d *Controller) nodeChanged(before, n *cache.Node) {
	d.taintChanged(before, n)
	if n == nil {
		delete(d.drains, before.Place.Name)
		return
	}
	name := n.Place.Name
	old, there := d.drains[name]
	if n.Drain.Leaving == nil && !n.Drain.Void && n.Drain.Fault == "" {
		if there {
			delete(d.drains, name)
			d.evictions.Add(controller.Everything)
		}
		return
	}
	if !there || old.Fault == "" {
		old.since = time.Now()
	}
	same := old.Leaving != nil && n.Drain.Leaving != nil && old.Leaving.Until.Equal(n.Drain.Leaving.Until)
	if n.Drain.Leaving != nil && !same {
		old.until = time.Now().Add(n.Drain.Leaving.Until.Sub(d.Now()))
	}
	back := n.GoingDown() && (before != nil && before.Ready != corev1.ConditionTrue && n.Ready == corev1.ConditionTrue || old.returned && same)
	d.drains[name] = drainState{n.Drain, old.since, old.until, back}
	d.evictions.Add(controller.Everything)
}

// An evictionReason is why the Pods of a node are to leave it.
type evictionReason struct{ reason, message string }

// reconcileEvictions marks the Pods that are to leave their nodes, and takes the marks
// back where they may stay after all.
func (d *Controller) reconcileEvictions(ctx context.Context, _ state.Key) error {
	for {
		again, more, err := d.markEvictions(ctx)
		switch {
		case controller.IsConflict(err):
			d.Cache.AwaitChange(ctx)
		case err != nil:
			return err
		case !more && again > 0:
			return reconcile.After(again)
		case !more:
			return nil
		}
	}
}

// markEvictions writes some marks, and says whether there are more and when to look again.
func (d *Controller) markEvictions(ctx context.Context) (again time.Duration, more bool, err error) {
	release, err := d.TakeTurn(ctx)
	if err != nil {
		return 0, false, err
	}
	defer release()
	d.Cache.Lock()
	marks, again := d.drainedNodes()
	late, soon := d.outstayed()
	if soon > 0 && (again == 0 || soon < again) {
		again = soon
	}
	why := func(p *cache.Pod) evictionReason { return cmp.Or(marks[p.Node], late[p.Key]) }
	set, unset := d.evictionChanges(marks, late)
	var bare []*cache.Pod
	for _, p := range d.evicted.Sorted() {
		if !d.owners.Owns(p) && p.Active() && (d.isForced(p) && marks[p.Node].reason != "" || late[p.Key].reason != "") && !slices.Contains(unset, p) {
			bare = append(bare, p)
		}
	}
	ops, events, err := d.evictUnowned(bare)
	void := d.endedDrains()
	d.Cache.Unlock()
	if err != nil {
		return 0, false, err
	}
	for _, name := range slices.Sorted(maps.Keys(void)) {
		op, err := d.endDrain(name, void[name])
		if err != nil {
			return 0, false, err
		}
		if op != nil {
			ops = append(ops, op)
		}
	}
	for _, p := range slices.Concat(set, unset) {
		if controller.Full(ops) {
			more = true
			break
		}
		op, err := markPod(d.Store, p, why(p), d.Now())
		if err != nil {
			return 0, false, err
		}
		ops = append(ops, op)
		if to := why(p); to.reason != "" {
			events = append(events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeNormal, to.reason, "it is to leave, as "+to.message))
		}
	}
	if _, err := d.Commit(ctx, ops); err != nil {
		return 0, false, err
	}
	d.Events.Add(events...)
	return again, more, nil
}

// drainedNodes says which nodes Pods are to leave now, and when that changes by time alone.
// Nodes that fail are left one after the other, and none while fewer are sound: then
// something else is wrong, and slow ones take Pods.
func (d *Controller) drainedNodes() (out map[string]evictionReason, again time.Duration) {
	out = map[string]evictionReason{}
	soon := func(in time.Duration) {
		if again == 0 || in < again {
			again = max(in, time.Millisecond)
		}
	}
	var failing []string
	for name, x := range d.drains {
		switch {
		case x.Void, x.returned:
		case x.Leaving != nil && time.Now().Before(x.until):
			out[name] = evictionReason{x.Leaving.Reason, nodeText(name) + leaveText(x.Leaving.Reason)}
			soon(time.Until(x.until))
		case x.Leaving != nil && time.Since(x.until) < object.DrainRequestGrace:
			soon(time.Until(x.until.Add(object.DrainRequestGrace + time.Millisecond)))
		case x.Fault != "":
			failing = append(failing, name)
		}
	}
	slices.SortFunc(failing, func(a, b string) int {
		if c := d.drains[a].since.Compare(d.drains[b].since); c != 0 {
			return c
		}
		return strings.Compare(a, b)
	})
	if len(failing) > d.Cache.View.Sound() {
		return out, again
	}
	for _, name := range failing {
		x := d.drains[name]
		if left := failingFor - time.Since(x.since); left > 0 {
			soon(left)
			break
		}
		out[name] = evictionReason{object.ReasonFailing, nodeText(name) + "fails: " + x.Fault}
		if d.hasOwnedPods(name) {
			break // the next one once this is empty
		}
	}
	return out, again
}

// endedDrains lists the nodes that say what holds no longer, with what they say.
func (d *Controller) endedDrains() map[string]drainState {
	out := map[string]drainState{}
	for name, x := range d.drains {
		if x.Void || x.returned || x.Leaving != nil && time.Since(x.until) > object.DrainRequestGrace {
			out[name] = x
		}
	}
	return out
}

// endDrain proposes that Pods may stay on a node, unless that says something else by now.
func (d *Controller) endDrain(name string, said drainState) (*logv1.Op, error) {
	row, ok := d.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return nil, nil
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil, err
	}
	now, err := cache.DrainRequestOf(n)
	if err != nil || now.Void != said.Void || (now.Leaving == nil) != (said.Leaving == nil) || now.Leaving != nil && *now.Leaving != *said.Leaving {
		return nil, err
	}
	if err := core.SetDrainRequest(n, nil); err != nil {
		return nil, err
	}
	return object.Put(n, row.Version)
}

func leaveText(reason string) string {
	if reason == object.ReasonShutdown {
		return "shuts down"
	}
	return "is drained"
}

// hasOwnedPods tells whether a node has Pods that would be made again elsewhere.
func (d *Controller) hasOwnedPods(node string) bool {
	for _, p := range d.Cache.ByNode[node] {
		if d.owners.Leaves(p, workload.NodeDrained) && !p.Finished() && !d.Cache.Anchored(p) {
			return true
		}
	}
	return false
}

// isForced tells whether a Pod without an owner may be evicted.
func (d *Controller) isForced(p *cache.Pod) bool {
	x := d.drains[p.Node]
	return x.Leaving != nil && x.Leaving.Force
}

// evictionChanges lists the Pods whose marks are not as they should be. A Pod whose data is on its
// node is not evicted: it stays there, or goes with the data, see package volume.
func (d *Controller) evictionChanges(marks map[string]evictionReason, late map[state.Key]evictionReason) (set, unset []*cache.Pod) {
	for key := range late {
		if p := d.Cache.Pods[key]; p.Evicted == "" && marks[p.Node].reason == "" {
			set = append(set, p)
		}
	}
	slices.SortFunc(set, func(a, b *cache.Pod) int { return a.Key.Compare(b.Key) })
	for _, name := range slices.Sorted(maps.Keys(marks)) {
		for _, p := range d.Cache.ByNode[name].Sorted() {
			if p.Active() && p.Evicted == "" && !d.Cache.Anchored(p) && (d.owners.Leaves(p, workload.NodeDrained) || !d.owners.Owns(p) && d.isForced(p)) {
				set = append(set, p)
			}
		}
	}
	for _, p := range d.evicted.Sorted() {
		if _, leaves := marks[p.Node]; !leaves && late[p.Key].reason == "" && p.Active() && p.Eviction.Ours {
			unset = append(unset, p)
		}
	}
	return set, unset
}

// markPod sets the condition DisruptionTarget of a Pod, or removes it.
func markPod(store *state.Store, p *cache.Pod, to evictionReason, wall time.Time) (*logv1.Op, error) {
	full, err := controller.ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	core.SetEviction(full, corev1.PodCondition{Reason: to.reason, Message: to.message, LastTransitionTime: controller.Stamp(wall)})
	return object.Put(full, p.Version)
}

// evictUnowned stops evicted Pods without an owner, as far as budgets allow. The cache
// is locked.
func (d *Controller) evictUnowned(bare []*cache.Pod) (ops []*logv1.Op, events []controller.Event, err error) {
	allowances := map[string]*Allowance{}
	for _, p := range bare {
		left, known := allowances[p.Key.Namespace]
		if !known {
			left = d.DisruptionsAllowed(p.Key.Namespace)
			allowances[p.Key.Namespace] = left
		}
		var op *logv1.Op
		if left != nil {
			if against := left.Against(p); len(against) > 0 {
				held := core.BlockByBudgets(against, left.Never(p))
				if p.Eviction.Held == held {
					continue
				}
				op, err = controller.HoldPod(d.Store, p, held)
				if err != nil {
					return nil, nil, err
				}
				ops = append(ops, op)
				continue
			}
			left.Spend(p)
		}
		if op, err = controller.StopPod(d.Store, p, d.Now()); err != nil {
			return nil, nil, err
		}
		if op != nil {
			ops = append(ops, op)
			events = append(events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeNormal, "Killing", "stopped, as "+p.Evicted+", and nobody makes it again"))
		}
	}
	return ops, events, nil
}

func nodeText(name string) string { return "node " + name + " " }
