// Package gc deletes objects that are no longer needed: orphans, terminating namespaces, old
// Events, expired tokens and unused Images.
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

// trimInterval is the time between passes over Events and other expiring objects.
const trimInterval = time.Minute

// A Collector deletes orphaned objects, the contents of terminating namespaces, terminating Pods
// that have no node, old Events and expired objects.
type Collector struct {
	*controller.Term
	owners   workload.Planners
	queue    *reconcile.Queue[state.Key]
	Orphans  *reconcile.Queue[state.Key] // objects that may have lost their owner
	lastTrim time.Time
	unused   map[state.Key]unusedImage // Images that no node has

	unbound map[state.Key]struct{} // terminating Pods without a node; guarded by the cache's lock
}

func New(t *controller.Term, owners workload.Planners) *Collector {
	return &Collector{Term: t, owners: owners, queue: controller.NewQueue(), Orphans: controller.NewQueue(), unbound: map[state.Key]struct{}{}}
}

func (g *Collector) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "garbage", Queue: g.queue, Reconcile: g.collect, Resync: time.Minute,
		Watches: cache.Watches{
			OnReset: func() { clear(g.unbound) },
			OnPod: func(old, cur *cache.Pod) {
				if cur != nil && cur.Deleting && cur.Node == "" {
					g.unbound[cur.Key] = struct{}{}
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
	if time.Since(g.lastTrim) < trimInterval {
		return nil
	}
	g.lastTrim = time.Now()
	return errors.Join(g.trimEvents(ctx), g.trimExpired(ctx))
}

// collectOrphans deletes objects whose owner no longer exists. It checks only the keys queued in
// Orphans.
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

// isOrphan reports whether an object's controller no longer exists. An object whose controller is
// of an unknown kind is never an orphan.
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

// collectUnbound deletes terminating Pods that have no node. Package nodehealth handles the Pods of
// lost nodes.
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

// collectNamespaces empties terminating namespaces and deletes those that are empty. Owners are
// deleted first, so that they do not recreate their Pods.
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
	remainingPods := len(g.Store.List(object.KindPod, name, ""))
	for _, item := range g.Store.List(state.AllKinds, name, "") {
		switch {
		case item.Key.Kind == object.KindPod:
		case item.Key.Kind == object.KindEndpointSlice && remainingPods > 0: // the endpoints controller deletes these and records the time
		case len(ops) < 2*controller.MaxPods:
			ops = append(ops, object.Delete(item.Key, item.Version))
		}
	}
	if remainingPods == 0 && len(ops) < 2*controller.MaxPods {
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
		if more = more || err != nil; op != nil { // after a conflict the cache is about to catch up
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

// podsToStop returns up to controller.MaxPods Pods of a namespace that are not terminating yet.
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
