// Package deployment implements the Deployment controller. It creates Revisions and Pods, replaces
// Pods according to the strategy, and rolls back failed revisions. Package scheduling decides where
// Pods fit, and package disruption enforces disruption budgets.
package deployment

import (
	"context"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Controller reconciles Deployments. It is the planner for all Pods that are controlled by a
// Revision.
type Controller struct {
	*controller.Term
	budgets *disruption.Controller
	queue   *reconcile.Queue[state.Key] // Deployments

	// Guarded by the cache lock.
	deployments map[string]state.Key            // by UID
	revisions   map[string]*revision            // by UID
	uids        map[state.Key]string            // UIDs of Deployments and Revisions
	byParent    map[string]map[string]*revision // by Deployment UID
	stages      map[string]stage                // rollout progress, by Deployment UID
	sizes       map[string]size                 // by Deployment UID
	pulled      map[string]*core.NextPull       // last completed pull, by Deployment UID; see preferPulled
	layerNodes  map[string]map[string]int       // replicas by node, by Deployment UID; see rememberLayers
	adopted     map[state.Key]*adoptedSet       // ReplicaSets that Deployments control
	trials      workload.Trials
	config      configIndex
}

func New(t *controller.Term, budgets *disruption.Controller) *Controller {
	d := &Controller{Term: t, budgets: budgets, queue: controller.NewQueue()}
	d.clear()
	return d
}

func (d *Controller) Controller() *controller.Controller {
	out := &controller.Controller{
		Name: "deployments", Queue: d.queue, Reconcile: d.reconcile, Keys: d.keys, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnReset: d.clear, OnPod: d.podChanged, OnRow: []cache.RowWatch{
			{Kind: object.KindDeployment, Put: d.putDeployment},
			{Kind: object.KindRevision, Put: d.putRevision},
			{Kind: object.KindReplicaSet, Put: d.putReplicaSet},
			{Kind: object.KindConfigMap, Put: d.putConfig},
			{Kind: object.KindSecret, Put: d.putConfig},
			{Kind: release.KindHistory, Put: d.putHistory},
		}},
	}

	exists := func(key state.Key) bool { return d.uids[key] != "" }
	out.Watches.OnRow = append(out.Watches.OnRow, workload.WatchPorts(object.KindDeployment, d.queue, exists)...)
	return out
}

func (d *Controller) keys() []state.Key {
	d.Cache.Lock()
	defer d.Cache.Unlock()
	keys := make([]state.Key, 0, len(d.deployments))
	for _, key := range d.deployments {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, state.Key.Compare)
	return keys
}

// reconcile advances a Deployment by one step.
func (d *Controller) reconcile(ctx context.Context, key state.Key) error {
	return d.Step(ctx, key, d.next)
}

// next commits the next step of a Deployment and returns the delay after which to requeue it.
func (d *Controller) next(ctx context.Context, key state.Key) (requeueAfter time.Duration, err error) {
	release, err := d.TakeTurn(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	pins, err := d.pinImages(key)
	if err != nil {
		return 0, err
	}
	if _, err := d.Commit(ctx, pins); err != nil {
		return 0, err
	}
	e, err := d.rollout(key, nil, d.Now())
	if err != nil || e == nil {
		return 0, err
	}
	if wait := e.commitDelay(); wait > 0 {
		return wait, nil
	}
	index, err := d.Commit(ctx, e.out.Ops)
	if err != nil {
		return 0, err
	}
	d.Events.Add(e.out.Events...)
	d.Cache.Lock()
	defer d.Cache.Unlock()
	if uid := d.uids[key]; uid != "" {
		e.reached.written = d.stages[uid].written
		if index > 0 {
			e.reached.written = time.Now()
		}
		d.stages[uid] = e.reached
	}
	return e.out.RequeueAfter, nil
}

// rollout plans the next step of a Deployment, treating the Pods in gone as deleted. It returns nil
// if the Deployment was deleted.
func (d *Controller) rollout(key state.Key, gone map[state.Key]bool, now time.Time) (*rollout, error) {
	row, ok := d.Store.Get(key)
	if !ok {
		return nil, nil
	}
	full, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		return nil, err
	}
	if full.DeletionTimestamp != nil && gone != nil {
		return nil, nil
	}
	d.Cache.Lock()
	defer d.Cache.Unlock()
	e := &rollout{Controller: d, d: full, row: row, now: now, strategy: strategyOf(full), batched: gone != nil}
	e.out.About = controller.AboutObject(full)
	if full.DeletionTimestamp != nil {
		e.load(nil)
		return e, e.finishDeleted()
	}
	if gone == nil {
		if released, err := e.releasePods(); err != nil || released {
			return e, err
		}
		if adopted, err := e.adoptReplicaSets(); err != nil || adopted {
			return e, err
		}
	}
	undo, err := object.StoppedBy(d.Store, full)
	if err != nil {
		return nil, err
	}
	e.undoing = undo != nil
	e.ports, err = workload.ReadPorts(d.Store, key, &full.Spec.Template)
	if err != nil {
		return nil, err
	}

	e.load(gone)
	e.rememberLayers()
	if recorded, err := e.recordPorts(); err != nil || recorded {
		return e, err
	}
	if err := e.write(); err != nil {
		return nil, err
	}
	return e, nil
}

func (d *Controller) Plan(key state.Key, gone map[state.Key]bool, now time.Time) (*workload.Proposal, error) {
	e, err := d.rollout(key, gone, now)
	if err != nil || e == nil {
		return nil, err
	}
	return &e.out, nil
}

// Leaves always returns true, because a Deployment's Pods can run on any node.
func (d *Controller) Leaves(*cache.Pod, workload.Cause) bool { return true }

func (d *Controller) WorkloadOf(p *cache.Pod) (key state.Key, ok bool) {
	if r := d.revisions[p.Owner]; r != nil {
		key, ok = d.deployments[r.deployment]
	}
	return key, ok
}

func (d *Controller) Replicas(key state.Key) int {
	row, ok := d.Store.Get(key)
	if !ok {
		return 0
	}
	if last := d.sizes[row.UID]; last.row == row {
		return last.replicas
	}
	full, err := object.Decode[appsv1.Deployment](row)
	if err != nil || full.Spec.Replicas == nil {
		return 0 // decoding errors are logged elsewhere
	}
	if d.uids[key] == row.UID { // otherwise it is not cached yet, or was deleted
		d.sizes[row.UID] = size{row, int(*full.Spec.Replicas)}
	}
	return int(*full.Spec.Replicas)
}

// size caches the desired replica count of a Deployment with the row it was read from.
type size struct {
	row      *state.Row
	replicas int
}

func (d *Controller) Images(each func(names []string)) {
	for _, r := range d.revisions {
		each(r.shape.Images)
	}
}
