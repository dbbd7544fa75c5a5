package workload

import (
	"context"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Budgets is the part of the disruption controller that a Driver uses. It is notified when replica
// counts change, and it tracks the workloads that are blocked by a disruption budget. Its methods
// are called with the cache locked.
type Budgets interface {
	MarkStale(namespace string)
	Hold(workload state.Key, text string, requeue func()) (changed bool)
	Release(workload state.Key)
}

// DriverConfig holds the kind-specific parts of a Driver.
type DriverConfig struct {
	Kinds   []string
	Budgets Budgets
	// Propose plans the next step of a workload; see [Planner]. It is called with the cache locked
	// and returns nil if the workload is not known yet.
	Propose func(obj object.Object, row *state.Row, gone map[state.Key]bool, now time.Time) (*Proposal, error)
	// Recount updates the Pod counts in the status of a deleted workload that waits for finalizers.
	Recount func(obj object.Object, count PodCounter)
	// Reclaims makes the workload adopt a Pod that it released earlier if the Pod's labels match
	// the selector again.
	Reclaims bool
	// Revisions is set if the workload keeps Revisions. It then adopts orphaned ones.
	Revisions bool
	// Clear drops all per-workload state, and Forget drops the state of one deleted workload. Both
	// are optional.
	Clear  func()
	Forget func(key state.Key, uid string)
	// Observe is called when a workload changes and reports whether its replica count may have
	// changed. If Observe is nil, every change is assumed to affect the count.
	Observe func(key state.Key, row *state.Row) (resized bool, err error)
}

// Driver runs the planner for workloads that own their Pods directly. It tracks the workloads,
// reconciles one when it or one of its Pods changes, and commits the resulting proposal.
type Driver struct {
	*controller.Term
	Queue *reconcile.Queue[state.Key] // workloads to reconcile
	cfg   DriverConfig

	// Guarded by the cache lock.
	byUID map[string]state.Key
	uids  map[state.Key]string
}

// NewDriver returns a Driver for the leader term t.
func NewDriver(t *controller.Term, cfg DriverConfig) *Driver {
	d := &Driver{Term: t, Queue: controller.NewQueue(), cfg: cfg}
	d.clear()
	return d
}

// Controller returns the definition used to run the driver. Callers may add more watches.
func (d *Driver) Controller(name string) *controller.Controller {
	out := &controller.Controller{
		Name: name, Queue: d.Queue, Reconcile: d.reconcile, Keys: d.keys, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnReset: d.clear, OnPod: d.PodChanged, OnPodFinalized: d.podFinalized},
	}
	for _, kind := range d.cfg.Kinds {
		out.Watches.OnRow = append(out.Watches.OnRow, cache.RowWatch{Kind: kind, Put: d.put})
	}
	out.Watches.OnRow = append(out.Watches.OnRow, cache.RowWatch{Kind: release.KindHistory, Put: d.putHistory})
	return out
}

// putHistory enqueues the workloads that the undo of a project may have held.
func (d *Driver) putHistory(history state.Key, _ *state.Row) error {
	if history.Name != release.ProjectHistory {
		return nil
	}
	for key := range d.uids {
		if key.Namespace == history.Namespace {
			d.Queue.Add(key)
		}
	}
	return nil
}

func (d *Driver) clear() {
	d.byUID = map[string]state.Key{}
	d.uids = map[state.Key]string{}
	if d.cfg.Clear != nil {
		d.cfg.Clear()
	}
}

// put handles a change to a workload. A nil row means that it was deleted.
func (d *Driver) put(key state.Key, row *state.Row) error {
	if old := d.uids[key]; old != "" && (row == nil || old != row.UID) {
		delete(d.uids, key)
		delete(d.byUID, old)
		d.cfg.Budgets.Release(key)
		if d.cfg.Forget != nil {
			d.cfg.Forget(key, old)
		}
	}
	if row == nil {
		return nil
	}
	resized := true
	if d.cfg.Observe != nil {
		var err error
		if resized, err = d.cfg.Observe(key, row); err != nil {
			return err
		}
	}
	d.uids[key] = row.UID
	d.byUID[row.UID] = key
	d.Queue.Add(key)
	if resized {
		d.cfg.Budgets.MarkStale(key.Namespace)
	}
	return nil
}

// PodChanged enqueues the workload that owns a Pod, or the workloads that could reclaim it.
func (d *Driver) PodChanged(old, cur *cache.Pod) {
	if d.cfg.Reclaims {
		for key := range Reclaimable(cur, appsv1.ControllerRevisionHashLabelKey, d.All) {
			d.Queue.Add(key)
		}
	}
	for _, p := range []*cache.Pod{old, cur} {
		if p == nil || !slices.Contains(d.cfg.Kinds, p.OwnerKind) {
			continue
		}
		if key, ok := d.byUID[p.Owner]; ok {
			d.Queue.Add(key)
		}
	}
}

// podFinalized enqueues a workload that may be waiting to reuse a Pod's name.
func (d *Driver) podFinalized(owner string) {
	if key, ok := d.byUID[owner]; ok {
		d.Queue.Add(key)
	}
}

// All yields the keys of all workloads. The cache must be locked.
func (d *Driver) All(yield func(state.Key) bool) { maps.Keys(d.uids)(yield) }

// UIDOf returns the UID of a workload, or "" if it does not exist. The cache must be locked.
func (d *Driver) UIDOf(key state.Key) string { return d.uids[key] }

func (d *Driver) keys() []state.Key {
	d.Cache.Lock()
	defer d.Cache.Unlock()
	return slices.SortedFunc(d.All, state.Key.Compare)
}

func (d *Driver) reconcile(ctx context.Context, key state.Key) error { return d.Step(ctx, key, d.next) }

// next commits the next step of a workload and returns the delay after which to requeue it.
func (d *Driver) next(ctx context.Context, key state.Key) (requeueAfter time.Duration, err error) {
	release, err := d.TakeTurn(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	out, err := d.Plan(key, nil, d.Now())
	if err != nil || out == nil {
		return 0, err
	}
	if _, err := d.Commit(ctx, out.Ops); err != nil {
		return 0, err
	}
	d.Events.Add(out.Events...)
	return out.RequeueAfter, nil
}

// Plan proposes the next step of a workload; see [Planner].
func (d *Driver) Plan(key state.Key, gone map[state.Key]bool, now time.Time) (*Proposal, error) {
	row, ok := d.Store.Get(key)
	if !ok {
		return nil, nil
	}
	obj, err := object.DecodeAny(row)
	if err != nil || obj.GetDeletionTimestamp() != nil && gone != nil {
		return nil, err
	}
	d.Cache.Lock()
	defer d.Cache.Unlock()
	if d.Cache.Terminating[key.Namespace] {
		return nil, nil // its Pods are deleted with the namespace
	}
	if obj.GetDeletionTimestamp() != nil {
		return d.planDeleted(obj, row)
	}
	if undo, err := object.StoppedBy(d.Store, obj); err != nil || undo != nil {
		return nil, err // the undo stops its Pods
	}
	if gone == nil {
		out := &Proposal{About: controller.AboutObject(obj)}
		if d.cfg.Revisions {
			if adopted, err := out.AdoptRevisions(d.Store, obj, object.KindOf(obj).Selector(obj)); err != nil || adopted {
				return out, err
			}
		}
		if released, err := out.Release(d.Store, object.KindOf(obj).Selector(obj), d.Cache.ByOwner[row.UID]); err != nil || released {
			return out, err // the next step handles the Pods that were not released
		}
		if d.cfg.Reclaims {
			if reclaimed, err := out.Reclaim(d.Store, obj, object.KindOf(obj).Selector(obj), appsv1.ControllerRevisionHashLabelKey, d.Cache.Unowned); err != nil || reclaimed {
				return out, err
			}
		}
	}
	out, err := d.cfg.Propose(obj, row, gone, now)
	if err != nil {
		return nil, err
	}
	return out, nil
}

// WorkloadOf returns the workload that owns p.
func (d *Driver) WorkloadOf(p *cache.Pod) (key state.Key, ok bool) {
	key, ok = d.byUID[p.Owner]
	return key, ok
}

// Read returns a workload from the store, or nil if it does not exist or cannot be decoded.
// Decoding errors are logged elsewhere.
func (d *Driver) Read(key state.Key) object.Object {
	row, ok := d.Store.Get(key)
	if !ok {
		return nil
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil
	}
	return obj
}
