// Package replica decides where volume data is stored: which volumes form consistency groups, which
// nodes keep replicas, and when volumes move or fail over. The nodes transfer the data. The owner
// of a volume is the node that has the data that Pods use.
package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/reconcile"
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

	// Both start empty in each term.
	reports *nodeReports // has its own lock
	memory  *termMemory  // guarded by the term's turn

	jointCuts *jointCuts // has its own lock

	seenGeneration uint64 // last VolumeGeneration seen; guarded by the cache's lock

	// The cache's callbacks share these with the passes.
	nodesChanged atomic.Bool // a node changed since the suitabilities were computed
	anyMirrored  atomic.Bool // the last pass found a mirrored volume
}

// A termMemory is the state that one pass leaves to the next without storing it.
type termMemory struct {
	start time.Time // of the term

	// These are keyed by volume ID.
	podsGoneSince map[string]time.Time // since when the lost owner has had no Pods in the store
	lastWarning   map[string]string    // see pass.warnOnce
	idleTransfers map[string]idleTransfer

	// failingSince records since when a mirror (by image ID) or a conversion (by volume ID) has had
	// a problem.
	failingSince map[string]time.Time

	// suitabilities caches the results of pass.suitability. All entries expire together.
	suitabilities      map[suitabilityKey]suitability
	suitabilitiesSince time.Time
}

// New returns a controller for one term.
func New(term *controller.Term, cfg Config) *Controller {
	return &Controller{
		term:      term,
		cfg:       cfg,
		queue:     controller.NewQueue(),
		reports:   newNodeReports(),
		jointCuts: &jointCuts{byID: map[string]*jointCut{}},
		memory: &termMemory{
			start:         time.Now(),
			podsGoneSince: map[string]time.Time{},
			lastWarning:   map[string]string{},
			idleTransfers: map[string]idleTransfer{},
			failingSince:  map[string]time.Time{},
		},
	}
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
		isLeaving(old) == isLeaving(cur) &&
		drainsVolumes(old) == drainsVolumes(cur) &&
		maps.Equal(old.Place.Labels, cur.Place.Labels)
}

func (c *Controller) onPod(old, cur *cache.Pod) {
	if c.dependsOnPodChange(old, cur) {
		c.queue.Add(controller.Everything)
	}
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

	p, err := c.beginPass()
	if err != nil {
		return 0, err
	}
	c.forgetRemovedNodes()

	// An error in one volume must not hold up the others.
	var errs []error
	if err := p.recoverVolumes(); err != nil {
		errs = append(errs, err)
	}
	for _, v := range p.volumes {
		if err := p.reconcileVolume(v); err != nil {
			errs = append(errs, fmt.Errorf("persistentvolume %s: %w", v.pv.Name, err))
		}
	}

	if err := p.write(); err != nil {
		return 0, err
	}
	if err := p.commit(ctx); err != nil {
		return 0, err
	}
	p.endJointCuts()
	return p.nextPassIn, errors.Join(errs...)
}

// generation returns how often the cluster has been recovered from an older Raft log.
func (c *Controller) generation() uint64 {
	if c.cfg.Generation == nil {
		return 0
	}
	return c.cfg.Generation()
}

// recovered reports whether the Raft log may be older than the data on the nodes.
func (c *Controller) recovered() bool { return c.generation() > 0 }
