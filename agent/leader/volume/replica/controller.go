// Package replica decides where volume data is stored: which volumes form consistency groups, which
// nodes keep replicas, and when volumes move or fail over. The nodes transfer the data. The owner
// of a volume is the node that has the data that Pods use.
//
// The controller works in passes. A pass reads a [view.View], runs a list of steps for each volume,
// and commits one [txn.Txn]. A user's request is a pass with a single step. This package only runs
// the passes, and its subpackages make the decisions.
package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/leader/volume/replica/snapshots"
	"github.com/skein-dev/skein/agent/leader/volume/replica/targets"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// resyncInterval is how often all volumes are reconciled even if nothing has changed, because a
// timeout for a lost node may have expired.
const resyncInterval = time.Minute

// A Config holds the dependencies of a Controller.
type Config struct {
	// Budgets decides which Pods may be stopped for a move.
	Budgets *disruption.Controller
	// Generation returns how often the cluster has been recovered from an older Raft log. If nil,
	// it never has.
	Generation func() uint64
}

// A Controller decides where volume data is stored.
type Controller struct {
	term  *controller.Term
	cfg   Config
	queue *reconcile.Queue[state.Key]

	volumes  *model.Reader
	reports  *reports.Table // has its own lock
	receiver *reports.Receiver
	memory   termMemory

	seenGeneration uint64 // last VolumeGeneration seen; guarded by the cache's lock

	// The cache's callbacks share these with the passes.
	nodesChanged atomic.Bool  // a node changed since the suitabilities were computed
	anyMirrored  atomic.Bool  // the last pass found a mirrored volume
	podDelay     atomic.Int64 // a time.Duration; see delayAfterPods
}

// A termMemory is the state that one pass leaves to the next without storing it. It starts empty in
// each term.
type termMemory struct {
	// These are guarded by the term's turn.
	txn       *txn.Memory
	targets   *targets.Memory
	snapshots *snapshots.Memory
	failover  *failover.Memory

	barriers *snapshots.Barriers // has its own lock
}

// New returns a controller for one term.
func New(term *controller.Term, cfg Config) *Controller {
	c := &Controller{
		term:    term,
		cfg:     cfg,
		queue:   controller.NewQueue(),
		volumes: &model.Reader{Store: term.Store, Recoveries: cfg.Generation},
		reports: reports.NewTable(),
		memory: termMemory{
			txn:       txn.NewMemory(),
			targets:   &targets.Memory{},
			snapshots: snapshots.NewMemory(),
			failover:  failover.NewMemory(),
			barriers:  &snapshots.Barriers{},
		},
	}
	c.receiver = &reports.Receiver{
		Table:   c.reports,
		Volumes: c.volumes,
		Changed: func() { c.queue.Add(controller.Everything) },
		Emit:    term.Events.Add,
		Now:     term.Now,
		Log:     term.Log,
	}
	return c
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name:      "volumes",
		Queue:     c.queue,
		Reconcile: c.reconcile,
		Resync:    resyncInterval,
		Watches: cache.Watches{
			OnNode: c.onNode, OnPod: c.onPod, OnUpdate: c.onUpdate,
			OnRow: []cache.RowWatch{{Kind: release.KindClosure, Put: c.onClosure}},
		},
	}
}

func (c *Controller) onNode(old, cur *cache.Node) {
	if old == nil || cur == nil || !sameForPlacement(old, cur) {
		c.nodesChanged.Store(true)
		c.term.EnqueueForNode(c.queue, old, cur)
	}
}

// sameForPlacement reports whether a node's update leaves all decisions about volumes unchanged.
func sameForPlacement(old, cur *cache.Node) bool {
	return old.SameHealth(cur) &&
		old.Place.Cordoned == cur.Place.Cordoned &&
		old.Place.Unfit == cur.Place.Unfit &&
		old.Place.Full == cur.Place.Full &&
		model.IsLeaving(old) == model.IsLeaving(cur) &&
		model.DrainsVolumes(old) == model.DrainsVolumes(cur) &&
		maps.Equal(old.Place.Labels, cur.Place.Labels)
}

func (c *Controller) onPod(old, cur *cache.Pod) {
	if !c.dependsOnPodChange(old, cur) {
		return
	}

	delay := time.Duration(c.podDelay.Load())
	leaseChanged := cur != nil && old.Fenced != cur.Fenced
	if delay == 0 || leaseChanged {
		c.queue.Add(controller.Everything)
		return
	}
	c.queue.AddAfter(controller.Everything, delay)
}

func (c *Controller) dependsOnPodChange(old, cur *cache.Pod) bool {
	switch {
	case old == nil:
		return false
	case cur == nil:
		return len(old.Lasting()) > 0 // a move may be waiting for this Pod to stop
	case old.Fenced != cur.Fenced:
		return true // an automatic failover may be waiting for the Pod's lease
	case old.Phase != cur.Phase:
		return len(cur.Lasting()) > 0 && c.anyMirrored.Load() // mirrors need the Pod's images
	}
	return false
}

// onClosure updates the rank of the snapshot of a trial.
func (c *Controller) onClosure(state.Key, *state.Row) error {
	c.queue.Add(controller.Everything)
	return nil
}

func (c *Controller) onUpdate() {
	if generation := c.term.Cache.VolumeGeneration; generation != c.seenGeneration {
		c.seenGeneration = generation
		c.queue.Add(controller.Everything)
	}
}

// delayAfterPods returns how long the pass after a Pod's start or exit can wait. A pass holds the turn, for
// 0.1 s with 300 volumes, so it would delay the Pod's replacement. cost is the duration of the last pass.
func delayAfterPods(volumes *view.View, cost time.Duration) time.Duration {
	stays := func(n *cache.Node) bool { return n.Ready == corev1.ConditionTrue && !model.IsLeaving(n) }
	for _, v := range volumes.Volumes {
		isChanging := v.Move != nil || v.State.Reverting() || len(v.State.Pods) > 0
		if isChanging || !volumes.NodeIs(v.Owner(), stays) {
			return 0 // a step may be waiting for the Pod
		}
	}
	return min(10*cost, time.Second)
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	return c.term.Step(ctx, key, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return c.sync(ctx)
	})
}

// sync runs one pass and returns the delay until the next one is due.
func (c *Controller) sync(ctx context.Context) (time.Duration, error) {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return 0, err
	}
	defer release()

	start := time.Now()
	p, err := c.beginPass()
	if err != nil {
		return 0, err
	}
	c.receiver.ForgetRemovedNodes()

	// An error in one volume must not hold up the others.
	var errs []error
	if err := p.inventory.RecoverVolumes(); err != nil {
		errs = append(errs, err)
	}
	for _, v := range p.view.Volumes {
		if err := p.reconcileVolume(v); err != nil {
			errs = append(errs, fmt.Errorf("persistentvolume %s: %w", v.PV.Name, err))
		}
	}

	if err := p.write(); err != nil {
		return 0, err
	}
	c.podDelay.Store(int64(delayAfterPods(p.view, time.Since(start))))

	if err := p.txn.Commit(ctx); err != nil {
		return 0, err
	}
	p.snapshots.EndJointCuts()
	return p.txn.NextPassIn(), errors.Join(errs...)
}
