package workload

import (
	"context"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// Budgets hear of workloads that want another number of Pods, and of those that they hold up. The
// cache is locked.
type Budgets interface {
	MarkStale(namespace string)
	Hold(workload state.Key, text string, look func()) (news bool)
	Release(workload state.Key)
}

// A DriverConfig is what tells the workloads of one Driver from others.
type DriverConfig struct {
	Kinds   []string
	Budgets Budgets
	Orphans *reconcile.Queue[state.Key] // what may have lost its owner
	// Propose plans the next step of a workload, see [Planner]. The cache is locked. nil: it is not
	// known yet.
	Propose func(full object.Object, row *state.Row, gone map[state.Key]bool, now time.Time) (*Proposal, error)
	// Reclaims tells that Pods which were let go are taken back with the labels of the selector.
	Reclaims bool
	// Clear forgets all that is kept of workloads, Forget what is kept of one that is gone. nil: nothing is.
	Clear  func()
	Forget func(key state.Key, uid string)
	// Heard takes note of a workload, and tells whether it may want another number of Pods; nil: it may.
	Heard func(key state.Key, row *state.Row) (resized bool, err error)
}

// A Driver runs the planner of workloads that control their Pods themselves. It knows which there are,
// looks at one when it or a Pod of it changes, and writes what is planned for it.
type Driver struct {
	*controller.Term
	Queue *reconcile.Queue[state.Key] // of workloads
	cfg   DriverConfig

	// With the cache's lock held.
	byUID map[string]state.Key
	uids  map[state.Key]string
}

// NewDriver returns the driver of a term.
func NewDriver(t *controller.Term, cfg DriverConfig) *Driver {
	d := &Driver{Term: t, Queue: controller.NewQueue(), cfg: cfg}
	d.clear()
	return d
}

// Controller tells how it is run. Callers may have it hear of more.
func (d *Driver) Controller(name string) *controller.Controller {
	out := &controller.Controller{
		Name: name, Queue: d.Queue, Reconcile: d.reconcile, Keys: d.keys, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnReset: d.clear, OnPod: d.PodChanged},
	}
	for _, kind := range d.cfg.Kinds {
		out.Watches.OnRow = append(out.Watches.OnRow, cache.RowWatch{Kind: kind, Put: d.put})
	}
	return out
}

func (d *Driver) clear() {
	d.byUID, d.uids = map[string]state.Key{}, map[state.Key]string{}
	if d.cfg.Clear != nil {
		d.cfg.Clear()
	}
}

// put hears of a workload; nil: it is gone.
func (d *Driver) put(key state.Key, row *state.Row) error {
	if old := d.uids[key]; old != "" && (row == nil || old != row.UID) {
		delete(d.uids, key)
		delete(d.byUID, old)
		d.cfg.Budgets.Release(key)
		if d.cfg.Forget != nil {
			d.cfg.Forget(key, old)
		}
		for pod := range d.Cache.ByOwner[old] {
			d.cfg.Orphans.Add(pod)
		}
	}
	if row == nil {
		return nil
	}
	resized := true
	if d.cfg.Heard != nil {
		var err error
		if resized, err = d.cfg.Heard(key, row); err != nil {
			return err
		}
	}
	d.uids[key], d.byUID[row.UID] = row.UID, key
	d.Queue.Add(key)
	if resized {
		d.cfg.Budgets.MarkStale(key.Namespace)
	}
	return nil
}

// PodChanged has the workload of a Pod looked at, or those that may take it back.
func (d *Driver) PodChanged(old, now *cache.Pod) {
	if d.cfg.Reclaims {
		for key := range Reclaimable(now, appsv1.ControllerRevisionHashLabelKey, d.All) {
			d.Queue.Add(key)
		}
	}
	for _, p := range []*cache.Pod{old, now} {
		if p == nil || !slices.Contains(d.cfg.Kinds, p.OwnerKind) {
			continue
		}
		if key, ok := d.byUID[p.Owner]; ok {
			d.Queue.Add(key)
		} else if now != nil {
			d.cfg.Orphans.Add(p.Key)
		}
	}
}

// All yields the workloads that there are. The cache is locked.
func (d *Driver) All(yield func(state.Key) bool) { maps.Keys(d.uids)(yield) }

// UIDOf returns the uid of a workload, empty if there is none. The cache is locked.
func (d *Driver) UIDOf(key state.Key) string { return d.uids[key] }

func (d *Driver) keys() []state.Key {
	d.Cache.Lock()
	defer d.Cache.Unlock()
	return slices.SortedFunc(d.All, state.Key.Compare)
}

func (d *Driver) reconcile(ctx context.Context, key state.Key) error { return d.Step(ctx, key, d.next) }

// next writes the next step of a workload, and says when to look again if nothing changes meanwhile.
func (d *Driver) next(ctx context.Context, key state.Key) (again time.Duration, err error) {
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
	return out.Again, nil
}

// Plan proposes the next step of a workload, see [Planner].
func (d *Driver) Plan(key state.Key, gone map[state.Key]bool, now time.Time) (*Proposal, error) {
	row, ok := d.Store.Get(key)
	if !ok {
		return nil, nil
	}
	full, err := object.DecodeAny(row)
	if err != nil || full.GetDeletionTimestamp() != nil {
		return nil, err
	}
	d.Cache.Lock()
	defer d.Cache.Unlock()
	if d.Cache.Terminating[key.Namespace] {
		return nil, nil // its Pods go with the namespace
	}
	if gone == nil {
		out := &Proposal{About: controller.AboutObject(full)}
		if released, err := out.Release(d.Store, object.KindOf(full).Selector(full), d.Cache.ByOwner[row.UID]); err != nil || released {
			return out, err // the next step sees what is left
		}
		if d.cfg.Reclaims {
			if reclaimed, err := out.Reclaim(d.Store, full, object.KindOf(full).Selector(full), appsv1.ControllerRevisionHashLabelKey, d.Cache.Unowned); err != nil || reclaimed {
				return out, err
			}
		}
	}
	out, err := d.cfg.Propose(full, row, gone, now)
	if err != nil {
		return nil, err
	}
	return out, nil
}

// WorkloadOf returns the workload of a Pod.
func (d *Driver) WorkloadOf(p *cache.Pod) (key state.Key, ok bool) {
	key, ok = d.byUID[p.Owner]
	return key, ok
}

// Read returns a workload as the log has it, nil if it is gone or cannot be read: then the log tells.
func (d *Driver) Read(key state.Key) object.Object {
	row, ok := d.Store.Get(key)
	if !ok {
		return nil
	}
	full, err := object.DecodeAny(row)
	if err != nil {
		return nil
	}
	return full
}
