// Package gc owns removing what nothing needs any more: objects without their owner,
// terminating namespaces, old Events, expired tokens and unused names of images.
package gc

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// trimEvery is how often a pass is made over all Events, and over what expires.
const trimEvery = time.Minute

// A Collector removes what has lost its owner, what is in a namespace that is
// deleted, Pods that are deleted and run nowhere, old Events, and what has expired.
type Collector struct {
	*controller.Term
	owners  workload.Planners
	queue   *reconcile.Queue[state.Key]
	Orphans *reconcile.Queue[state.Key] // objects that may have lost their owner
	trimmed time.Time
	unused  map[state.Key]unusedImage // Images that are nowhere

	unbound map[state.Key]struct{} // Pods that are deleted and have no node; with the cache's lock held
}

func New(t *controller.Term, owners workload.Planners) *Collector {
	return &Collector{Term: t, owners: owners, queue: controller.NewQueue(), Orphans: controller.NewQueue(), unbound: map[state.Key]struct{}{}}
}

func (g *Collector) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "garbage", Queue: g.queue, Reconcile: g.collect, Resync: time.Minute,
		Watches: cache.Watches{
			OnReset: func() { clear(g.unbound) },
			OnPod: func(old, now *cache.Pod) {
				if now != nil && now.Deleting && now.Node == "" {
					g.unbound[now.Key] = struct{}{}
				} else if old != nil {
					delete(g.unbound, old.Key)
				}
			},
			OnUpdate: func() {
				if g.Orphans.Len() > 0 || len(g.unbound) > 0 || len(g.Cache.Terminating) > 0 {
					g.queue.Add(controller.Everything)
				}
			},
		},
	}
}

func (g *Collector) collect(ctx context.Context, _ state.Key) error {
	if err := errors.Join(g.collectOrphans(ctx), g.collectUnbound(ctx), g.collectNamespaces(ctx)); err != nil {
		return err
	}
	if time.Since(g.trimmed) < trimEvery {
		return nil
	}
	g.trimmed = time.Now()
	return errors.Join(g.trimEvents(ctx), g.trimExpired(ctx))
}

// collectOrphans removes what has lost its owner. It looks only at what something has
// happened to.
func (g *Collector) collectOrphans(ctx context.Context) error {
	for {
		keys := g.Orphans.Take(controller.MaxPods)
		if len(keys) == 0 {
			return nil
		}
		if err := g.deleteOrphans(ctx, keys); err != nil {
			for _, key := range keys {
				g.Orphans.Add(key)
			}
			return err
		}
	}
}

func (g *Collector) deleteOrphans(ctx context.Context, keys []state.Key) error {
	release, err := g.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	var ops []*logv1.Op
	for _, key := range keys {
		row, ok := g.Store.Get(key)
		if !ok {
			continue
		}
		orphan, err := g.isOrphan(row)
		if err != nil {
			return err
		}
		if !orphan {
			continue
		}
		op := object.Delete(key, row.Version)
		if key.Kind == object.KindPod {
			if op, err = g.stopOrphan(key); err != nil {
				return err
			}
		}
		if op != nil {
			ops = append(ops, op)
		}
	}
	_, err = g.Commit(ctx, ops)
	return err
}

// isOrphan tells whether an object's controller is gone. One of a kind that is not known
// here has none to lose.
func (g *Collector) isOrphan(row *state.Row) (bool, error) {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return false, err
	}
	ref := metav1.GetControllerOf(obj)
	if ref == nil {
		return false, nil
	}
	if _, known := object.KindNamed(ref.Kind); !known {
		return false, nil
	}
	owner, ok := g.Store.Get(state.Key{Kind: ref.Kind, Namespace: row.Key.Namespace, Name: ref.Name})
	return !ok || owner.UID != string(ref.UID), nil
}

func (g *Collector) stopOrphan(key state.Key) (*logv1.Op, error) {
	g.Cache.Lock()
	p := g.Cache.Pods[key]
	g.Cache.Unlock()
	if p == nil || p.Deleting {
		return nil, nil
	}
	return controller.StopPod(g.Store, p, g.Now())
}

// collectUnbound removes Pods that are deleted and have no node. Those of a lost node
// are replaceLost's.
func (g *Collector) collectUnbound(ctx context.Context) error {
	release, err := g.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	g.Cache.Lock()
	var ops []*logv1.Op
	for key := range g.unbound {
		if p := g.Cache.Pods[key]; p != nil && len(ops) < controller.MaxPods {
			ops = append(ops, object.Delete(key, p.Version))
		}
	}
	g.Cache.Unlock()
	_, err = g.Commit(ctx, ops)
	return err
}

// collectNamespaces empties the namespaces that are being deleted, and deletes
// those that are empty: owners first, so that nothing is made again that goes.
func (g *Collector) collectNamespaces(ctx context.Context) error {
	g.Cache.Lock()
	terminating := slices.Sorted(maps.Keys(g.Cache.Terminating))
	g.Cache.Unlock()
	for _, name := range terminating {
		if err := g.emptyNamespace(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

func (g *Collector) emptyNamespace(ctx context.Context, name string) error {
	release, err := g.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	row, ok := g.Store.Get(state.Key{Kind: object.KindNamespace, Name: name})
	if !ok {
		return nil
	}
	var ops []*logv1.Op
	left := len(g.Store.List(object.KindPod, name, ""))
	for _, one := range g.Store.List(state.AllKinds, name, "") {
		switch {
		case one.Key.Kind == object.KindPod:
		case one.Key.Kind == object.KindEndpointSlice && left > 0: // the endpoints' controller takes them, and notes when
		case len(ops) < 2*controller.MaxPods:
			ops = append(ops, object.Delete(one.Key, one.Version))
		}
	}
	if left == 0 && len(ops) < 2*controller.MaxPods {
		ops = append(ops, object.Delete(row.Key, row.Version))
		_, err := g.Commit(ctx, ops)
		return err
	}
	more := len(ops) == 2*controller.MaxPods
	for _, p := range g.podsToStop(name) {
		op, err := controller.StopPod(g.Store, p, g.Now())
		if err != nil && !controller.IsConflict(err) {
			return err
		}
		if more = more || err != nil; op != nil { // after a conflict the cache is about to hear of it
			ops = append(ops, op)
		}
	}
	if _, err := g.Commit(ctx, ops); err != nil {
		return err
	}
	if more {
		g.queue.Add(controller.Everything)
	}
	return nil
}

// podsToStop lists Pods of a namespace that are not deleted yet, up to maxPods.
func (g *Collector) podsToStop(namespace string) (out []*cache.Pod) {
	g.Cache.Lock()
	defer g.Cache.Unlock()
	bytes := 0
	for _, p := range g.Cache.ByNamespace[namespace] {
		if !p.Deleting && len(out) < controller.MaxPods && bytes < controller.MaxPodBytes {
			out, bytes = append(out, p), bytes+p.Size
		}
	}
	return out
}
