package nodehealth

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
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

// maxLost is the maximum number of Pods from lost nodes in one transaction.
const maxLost = 256

// declareLost marks nodes as lost, deletes their Pods, and creates replacements that are already
// bound to other nodes. It uses a single transaction if the size allows, because each additional
// commit would lengthen the outage.
func (c *Monitor) declareLost(ctx context.Context, evidence map[string]string) error {
	more, err := c.replaceSome(ctx, evidence)
	if err != nil || !more {
		return err
	}
	return c.replaceLost(ctx, controller.Everything) // the losses are committed
}

// replaceLost handles the Pods that remain on lost or removed nodes. Pods remain if an earlier
// leader declared the loss, if they were bound in the meantime, or if the move budget was
// exhausted.
func (c *Monitor) replaceLost(ctx context.Context, _ state.Key) error {
	for {
		more, err := c.replaceSome(ctx, nil)
		switch {
		case err != nil:
			return err
		case !more:
			c.pruneLeases()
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

// replaceSome commits one transaction for the newly lost nodes in evidence and for those already
// marked as lost. It reports whether more work remains.
func (c *Monitor) replaceSome(ctx context.Context, evidence map[string]string) (more bool, err error) {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return false, err
	}
	defer release()

	return c.replaceInTurn(ctx, evidence)
}

// replaceInTurn is like replaceSome, but the caller holds the turn.
//
// After a conflict, it reserves the rows that the transaction depends on. A client that rewrites one
// of them in a loop would otherwise make every attempt fail.
func (c *Monitor) replaceInTurn(ctx context.Context, evidence map[string]string) (more bool, err error) {
	for attempt := 0; ; attempt++ {
		// Repeated conflicts must not delay the verdict, so the later attempts leave the replacements
		// to the workload controllers.
		l := &nodeLoss{Monitor: c, now: time.Now(), wall: c.Now(), deleted: map[state.Key]bool{}, replace: attempt < 6}
		more, err = l.commit(ctx, evidence)
		var conflict *state.ConflictError
		if !errors.As(err, &conflict) || attempt == 10 {
			return more, err
		}
		exempt, unreserve := c.Consensus.Reserve(ctx, append(l.dependencies(), conflict.Key))
		defer unreserve()
		ctx = exempt
		c.Cache.AwaitChange(ctx)
	}
}

// dependencies returns the keys of the rows that the transaction depends on, even if planning
// stopped early.
func (l *nodeLoss) dependencies() []state.Key {
	var keys []state.Key
	for _, op := range l.ops {
		keys = append(keys, state.KeyOf(op.GetKey()))
	}
	l.Cache.Lock()
	defer l.Cache.Unlock()
	for p := range l.reasons {
		keys = append(keys, p.Key)
		if owner, ok := l.owners.WorkloadOf(p); ok {
			keys = append(keys, owner)
		}
	}
	return keys
}

// commit plans and commits the transaction. The caller holds the turn.
func (l *nodeLoss) commit(ctx context.Context, evidence map[string]string) (more bool, err error) {
	for _, name := range slices.Sorted(maps.Keys(evidence)) {
		if err := l.markLost(name, evidence[name]); err != nil {
			return false, err
		}
	}
	more = l.gather(evidence)
	l.throttleMoves(more)
	if len(l.ops) == 0 && len(l.pods) == 0 && len(l.exclusive) == 0 && len(l.retained) == 0 {
		return false, nil
	}
	if err := l.endPods(); err != nil {
		return false, err
	}
	if l.replace {
		if err := l.planOwners(); err != nil {
			return false, err
		}
	}
	if _, err := l.Commit(ctx, l.ops); err != nil {
		return false, err
	}
	l.budget.Spend(l.moves)
	if len(l.exclusive) > 0 {
		l.lost.Add(controller.Everything) // replaceLost waits for their leases
	}
	l.Events.Add(l.events...)
	return more, nil
}

// A nodeLoss builds one replaceSome transaction.
type nodeLoss struct {
	*Monitor
	replace   bool // the transaction also creates the replacements
	now       time.Time
	wall      time.Time // wall clock time
	pods      []*cache.Pod
	exclusive []*cache.Pod // exclusive Pods to delete once their leases expire
	retained  []*cache.Pod // Pods that are not replaced
	reasons   map[*cache.Pod]string
	deleted   map[state.Key]bool
	ops       []*logv1.Op
	events    []controller.Event

	bytes   int // total size of the rewritten Pods
	moves   int // number of Pods charged to the move budget
	waiting int // number of Pods that exceed the move budget
}

func (l *nodeLoss) full() bool {
	return len(l.pods)+len(l.exclusive)+len(l.retained) >= maxLost || l.bytes >= controller.MaxPodBytes
}

// markLost adds an operation that updates the Node's condition, unless the Node was deleted.
func (l *nodeLoss) markLost(name, evidence string) error {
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

// gather collects the Pods on lost nodes.
func (l *nodeLoss) gather(evidence map[string]string) (more bool) {
	m := l.Cache
	m.Lock()
	defer m.Unlock()
	l.reasons = map[*cache.Pod]string{}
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
		why := "node " + name + " is lost"
		cause := workload.NodeLost
		if m.Nodes[name] == nil {
			why = "node " + name + " is not in the cluster"
			cause = workload.NodeRemoved
		}
		mayReturn := cause == workload.NodeLost && l.Returns.Pending(name)
		for _, p := range m.ByNode[name].Sorted() {
			if mayReturn && l.awaitsNode(p) {
				continue // endWait handles it
			}
			stays := l.owners.Owns(p) && !l.owners.Leaves(p, cause)
			why := why
			if stays {
				if freed := l.freed(p, m.Nodes[name]); freed != "" {
					stays = false
					why = why + " and " + freed
				}
			}
			if stays {
				if p.Ready {
					if l.full() {
						return true
					}
					l.reasons[p] = why
					l.bytes += p.Size
					l.retained = append(l.retained, p)
				}
				continue // the Pod may still run on the node, even if terminating
			}
			if !l.owners.Owns(p) && p.Finished() && !p.Deleting {
				continue // keep the Pod's result for the user to read
			}
			move := l.owners.Owns(p) && !p.Deleting && m.Nodes[name] != nil // removing a node bypasses the budget
			if move && l.moves == left {
				l.waiting++
				continue
			}
			if p.Exclusive && p.Deleting && !l.takeLease(p) {
				continue // replaceLost runs again when the lease expires
			}
			if l.full() {
				return true
			}
			if !p.Deleting && (p.Exclusive || !l.owners.Owns(p)) { // other Pods are deleted, not rewritten
				l.bytes += p.Size
			}
			if move {
				l.moves++
			}
			l.reasons[p] = why
			if p.Exclusive && l.owners.Owns(p) && !p.Deleting {
				l.exclusive = append(l.exclusive, p)
				continue
			}
			l.pods = append(l.pods, p)
		}
	}
	return l.gatherExpired(evidence)
}

// endPods adds the operations that delete, fail or update the lost Pods.
func (l *nodeLoss) endPods() error {
	for _, p := range l.exclusive {
		op, err := l.holdForLease(p)
		if err != nil {
			return err
		}
		l.ops = append(l.ops, op)
	}
	for _, p := range l.retained {
		pod, err := controller.ReadPod(l.Store, p)
		if err != nil {
			return err
		}
		text := l.reasons[p] + " and may still be running this Pod, so the Pod will not be replaced until the node is back; " + core.HowToReplace(pod)
		op, err := controller.UnreadyPod(l.Store, p, object.ReasonNodeLost, text, l.wall)
		if err != nil {
			return err
		}
		l.ops = append(l.ops, op)
		l.events = append(l.events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeWarning, object.ReasonNodeLost, text))
	}
	for _, p := range l.pods {
		if l.owners.Owns(p) || p.Deleting {
			l.ops = append(l.ops, object.RemoveAt(l.Store, p.Key, p.Version, l.wall))
			l.deleted[p.Key] = true
			continue
		}
		op, err := controller.FailPod(l.Store, p, object.ReasonNodeLost, l.reasons[p])
		if err != nil {
			return err
		}
		l.ops = append(l.ops, op)
		l.events = append(l.events, controller.NewEvent(controller.AboutPod(p), corev1.EventTypeWarning, object.ReasonNodeLost,
			l.reasons[p]+"; "+p.Fate()))
	}
	return nil
}

// planOwners adds the next step of every workload that lost Pods, planned as if those Pods were
// already deleted. Each plan sees the new Pods of the earlier ones, so that no node is
// overcommitted.
func (l *nodeLoss) planOwners() error {
	lostCount := map[state.Key]int{}
	reason := map[state.Key]string{}
	owner := map[state.Key]workload.Planner{}
	m := l.Cache
	m.Lock()
	for _, p := range l.pods {
		if !l.deleted[p.Key] {
			continue
		}
		m.View.RemovePod(p.Placed().Key)
		if key, ok := l.owners.WorkloadOf(p); ok && (p.Active() || p.Exclusive) {
			lostCount[key]++
			owner[key] = l.owners[p.OwnerKind]
			reason[key] = l.reasons[p]
		}
	}
	m.Unlock()
	var created []string
	defer func() { l.restoreView(created) }()
	for _, key := range slices.SortedFunc(maps.Keys(lostCount), state.Key.Compare) {
		next, err := owner[key].Plan(key, l.deleted, l.wall)
		if err != nil {
			return err
		}
		if next == nil || controller.Bytes(l.ops)+controller.Bytes(next.Ops) > 3*controller.MaxPodBytes {
			continue // too large for this transaction; left to the workload's own controller
		}
		l.ops = append(l.ops, next.Ops...)
		l.events = append(l.events, controller.NewEvent(next.About, corev1.EventTypeWarning, "Replaced", fmt.Sprintf("Replaced %s because %s", controller.PodsText(lostCount[key]), reason[key])))
		l.events = append(l.events, next.Events...)
		m.Lock()
		for _, p := range next.Scheduled {
			m.View.PutPod(p)
			created = append(created, p.Key)
		}
		m.Unlock()
	}
	return nil
}

// restoreView undoes the changes that planOwners made to the view, which must reflect only
// committed state.
func (l *nodeLoss) restoreView(created []string) {
	m := l.Cache
	m.Lock()
	defer m.Unlock()
	for _, key := range created {
		m.View.RemovePod(key)
	}
	for _, p := range l.pods {
		if m.Pods[p.Key] == p && p.Holds() {
			m.View.PutPod(p.Placed())
		}
	}
}
