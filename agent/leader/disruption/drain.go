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
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A drainState describes a node whose Pods must be evicted.
type drainState struct {
	cache.DrainRequest
	since    time.Time // when this leader first saw the fault
	until    time.Time // when the drain request expires, on the monotonic clock
	returned bool      // the node went down and has come back
}

// failingGracePeriod is how long a node must be failing before its Pods are evicted.
const failingGracePeriod = time.Minute

// nodeChanged updates the taint and drain state of a node.
func (d *Controller) nodeChanged(before, n *cache.Node) {
	d.taintChanged(before, n)
	if n == nil {
		delete(d.drains, before.Place.Name)
		return
	}
	name := n.Place.Name
	old, exists := d.drains[name]
	if n.Drain.Leaving == nil && !n.Drain.Void && n.Drain.Fault == "" {
		if exists {
			delete(d.drains, name)
			d.evictions.Add(controller.Everything)
		}
		return
	}
	if !exists || old.Fault == "" {
		old.since = time.Now()
	}
	same := old.Leaving != nil && n.Drain.Leaving != nil && old.Leaving.Until.Equal(n.Drain.Leaving.Until)
	if n.Drain.Leaving != nil && !same {
		old.until = time.Now().Add(n.Drain.Leaving.Until.Sub(d.Now()))
	}
	returned := n.GoingDown() && (before != nil && before.Ready != corev1.ConditionTrue && n.Ready == corev1.ConditionTrue || old.returned && same)
	d.drains[name] = drainState{n.Drain, old.since, old.until, returned}
	d.evictions.Add(controller.Everything)
}

// An evictionReason explains why a Pod is evicted.
type evictionReason struct{ reason, message string }

// reconcileEvictions marks Pods for eviction, and unmarks those that no longer need to be evicted.
func (d *Controller) reconcileEvictions(ctx context.Context, _ state.Key) error {
	for {
		requeueAfter, more, err := d.markEvictions(ctx)
		switch {
		case controller.IsConflict(err):
			d.Cache.AwaitChange(ctx)
		case err != nil:
			return err
		case !more && requeueAfter > 0:
			return reconcile.After(requeueAfter)
		case !more:
			return nil
		}
	}
}

// markEvictions commits one batch of marks. It returns when to sync again, and whether more marks
// are pending.
func (d *Controller) markEvictions(ctx context.Context) (requeueAfter time.Duration, more bool, err error) {
	release, err := d.TakeTurn(ctx)
	if err != nil {
		return 0, false, err
	}
	defer release()
	d.Cache.Lock()
	marks, requeueAfter := d.drainedNodes()
	byPod, taintDelay := d.intolerantPods()
	d.addMoves(byPod)
	if taintDelay > 0 && (requeueAfter == 0 || taintDelay < requeueAfter) {
		requeueAfter = taintDelay
	}
	reasonFor := func(p *cache.Pod) evictionReason { return cmp.Or(marks[p.Node], byPod[p.Key]) }
	set, unset := d.evictionChanges(marks, byPod)
	var unowned []*cache.Pod
	for _, p := range d.evicted.Sorted() {
		if !d.owners.Owns(p) && p.Active() && (d.mayEvict(p) && marks[p.Node].reason != "" || byPod[p.Key].reason != "") && !slices.Contains(unset, p) {
			unowned = append(unowned, p)
		}
	}
	ops, events, err := d.evictUnowned(unowned)
	ended := d.endedDrains()
	d.Cache.Unlock()
	if err != nil {
		return 0, false, err
	}
	for _, name := range slices.Sorted(maps.Keys(ended)) {
		op, err := d.endDrain(name, ended[name])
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
		op, err := markPod(d.Store, p, reasonFor(p), d.Now())
		if err != nil {
			return 0, false, err
		}
		ops = append(ops, op)
		if cause := reasonFor(p); cause.reason != "" {
			events = append(events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeNormal, cause.reason, "Marked for eviction because "+cause.message))
		}
	}
	if _, err := d.Commit(ctx, ops); err != nil {
		return 0, false, err
	}
	d.Events.Add(events...)
	return requeueAfter, more, nil
}

// drainedNodes returns the nodes whose Pods must be evicted now, and the time until the result next
// changes. Failing nodes are drained one at a time. No failing node is drained while failing nodes
// outnumber healthy ones, because the cause is then probably not in those nodes, and slow nodes
// still accept Pods.
func (d *Controller) drainedNodes() (out map[string]evictionReason, requeueAfter time.Duration) {
	out = map[string]evictionReason{}
	requeueIn := func(in time.Duration) {
		if requeueAfter == 0 || in < requeueAfter {
			requeueAfter = max(in, time.Millisecond)
		}
	}
	var failing []string
	for name, drain := range d.drains {
		switch {
		case drain.Void, drain.returned:
		case drain.Leaving != nil && time.Now().Before(drain.until):
			out[name] = evictionReason{drain.Leaving.Reason, nodeText(name) + drainText(drain.Leaving.Reason)}
			requeueIn(time.Until(drain.until))
		case drain.Leaving != nil && time.Since(drain.until) < object.DrainRequestGrace:
			requeueIn(time.Until(drain.until.Add(object.DrainRequestGrace + time.Millisecond)))
		case drain.Fault != "":
			failing = append(failing, name)
		}
	}
	slices.SortFunc(failing, func(a, b string) int {
		if c := d.drains[a].since.Compare(d.drains[b].since); c != 0 {
			return c
		}
		return strings.Compare(a, b)
	})
	if len(failing) > d.Cache.View.Healthy() {
		return out, requeueAfter
	}
	for _, name := range failing {
		drain := d.drains[name]
		if remaining := failingGracePeriod - time.Since(drain.since); remaining > 0 {
			requeueIn(remaining)
			break
		}
		out[name] = evictionReason{object.ReasonFailing, nodeText(name) + "is failing: " + drain.Fault}
		if d.hasOwnedPods(name) {
			break // drain the next node once this one is empty
		}
	}
	return out, requeueAfter
}

// endedDrains returns the nodes whose drain request no longer applies, with their state.
func (d *Controller) endedDrains() map[string]drainState {
	out := map[string]drainState{}
	for name, drain := range d.drains {
		if drain.Void || drain.returned || drain.Leaving != nil && time.Since(drain.until) > object.DrainRequestGrace {
			out[name] = drain
		}
	}
	return out
}

// endDrain returns an operation that clears a node's drain request, or nil if the request has
// changed in the meantime.
func (d *Controller) endDrain(name string, seen drainState) (*logv1.Op, error) {
	row, ok := d.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return nil, nil
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil, err
	}
	cur, err := cache.DrainRequestOf(n)
	if err != nil || cur.Void != seen.Void || (cur.Leaving == nil) != (seen.Leaving == nil) || cur.Leaving != nil && *cur.Leaving != *seen.Leaving {
		return nil, err
	}
	if err := core.SetDrainRequest(n, nil); err != nil {
		return nil, err
	}
	return object.Put(n, row.Version)
}

func drainText(reason string) string {
	if reason == object.ReasonShutdown {
		return "is shutting down"
	}
	return "is being drained"
}

// hasOwnedPods reports whether a node has Pods that would be recreated elsewhere.
func (d *Controller) hasOwnedPods(node string) bool {
	for _, p := range d.Cache.ByNode[node] {
		if (p.Operated || d.owners.Leaves(p, workload.NodeDrained)) && !p.Finished() && !d.Cache.Anchored(p) {
			return true
		}
	}
	return false
}

// mayEvict reports whether a drain may evict a Pod that no built-in controller recreates.
func (d *Controller) mayEvict(p *cache.Pod) bool {
	drain := d.drains[p.Node]
	return p.Operated || drain.Leaving != nil && drain.Leaving.Force
}

// evictionChanges returns the Pods to mark and to unmark. A Pod with data on its node is not
// evicted: it either stays or moves with the data (see package volume).
func (d *Controller) evictionChanges(marks map[string]evictionReason, byPod map[state.Key]evictionReason) (set, unset []*cache.Pod) {
	for key := range byPod {
		if p := d.Cache.Pods[key]; p.Evicted == "" && marks[p.Node].reason == "" {
			set = append(set, p)
		}
	}
	slices.SortFunc(set, func(a, b *cache.Pod) int { return a.Key.Compare(b.Key) })
	for _, name := range slices.Sorted(maps.Keys(marks)) {
		for _, p := range d.Cache.ByNode[name].Sorted() {
			if p.Active() && p.Evicted == "" && !d.Cache.Anchored(p) && (d.owners.Leaves(p, workload.NodeDrained) || !d.owners.Owns(p) && d.mayEvict(p)) {
				set = append(set, p)
			}
		}
	}
	for _, p := range d.evicted.Sorted() {
		if _, draining := marks[p.Node]; !draining && byPod[p.Key].reason == "" && p.Active() && p.Eviction.Ours {
			unset = append(unset, p)
		}
	}
	return set, unset
}

// markPod sets or removes a Pod's DisruptionTarget condition.
func markPod(store *state.Store, p *cache.Pod, cause evictionReason, wall time.Time) (*logv1.Op, error) {
	pod, err := controller.ReadPod(store, p)
	if err != nil {
		return nil, err
	}
	core.SetEviction(pod, corev1.PodCondition{Reason: cause.reason, Message: cause.message, LastTransitionTime: controller.Stamp(wall)})
	return object.Put(pod, p.Version)
}

// evictUnowned stops marked Pods that have no built-in controller, to the extent that budgets
// allow. The caller must hold the cache's lock.
func (d *Controller) evictUnowned(unowned []*cache.Pod) (ops []*logv1.Op, events []controller.Event, err error) {
	allowances := map[string]*Allowance{}
	for _, p := range unowned {
		allowance, ok := allowances[p.Key.Namespace]
		if !ok {
			allowance = d.DisruptionsAllowed(p.Key.Namespace)
			allowances[p.Key.Namespace] = allowance
		}
		var op *logv1.Op
		if allowance != nil {
			if blockers := allowance.BlockedBy(p); len(blockers) > 0 {
				held := core.BlockByBudgets(blockers, allowance.NeverAllows(p))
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
			allowance.Spend(p)
		}
		if op, err = controller.StopPod(d.Store, p, d.Now()); err != nil {
			return nil, nil, err
		}
		if op != nil {
			ops = append(ops, op)
			events = append(events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeNormal, "Killing", "Stopped because "+p.Evicted+"; "+p.Fate()))
		}
	}
	return ops, events, nil
}

func nodeText(name string) string { return "node " + name + " " }
