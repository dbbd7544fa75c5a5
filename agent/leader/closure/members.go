// Package closure is the leader's part in enforcing a release.Closure. It lists the project's Pods for
// the nodes, and asks the nodes for confirmation. Package releases decides when a project is closed.
package closure

import (
	"cmp"
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// NewController returns the controller that maintains release.Closure.Members.
func NewController(t *controller.Term) *controller.Controller {
	queue := controller.NewQueue()
	closures := map[state.Key]bool{} // guarded by the cache's lock

	onPod := func(old, cur *cache.Pod) {
		if key := object.ClosureKey(cmp.Or(cur, old).Key.Namespace); closures[key] {
			queue.Add(key)
		}
	}
	onNode := func(_, _ *cache.Node) {
		for key := range closures {
			queue.Add(key)
		}
	}
	onClosure := func(key state.Key, row *state.Row) error {
		if row == nil {
			delete(closures, key)
			return nil
		}
		closures[key] = true
		queue.Add(key)
		return nil
	}

	return &controller.Controller{
		Name: "closure", Queue: queue, Resync: controller.ResyncEvery,
		Watches: cache.Watches{
			OnReset: func() { clear(closures) }, OnPod: onPod, OnNode: onNode,
			OnRow: []cache.RowWatch{{Kind: release.KindClosure, Put: onClosure}},
		},
		Reconcile: func(ctx context.Context, key state.Key) error { return updateMembers(ctx, t, key) },
	}
}

func updateMembers(ctx context.Context, t *controller.Term, key state.Key) error {
	row, exists := t.Store.Get(key)
	if !exists {
		return nil
	}
	closure, err := object.Decode[release.Closure](row)
	if err != nil {
		return err
	}

	current := members(t.Cache, closure)
	if slices.Equal(current, closure.Members) {
		return nil
	}

	closure.Members = current
	op, err := object.Put(closure, row.Version)
	if err != nil {
		return err
	}
	_, err = t.Commit(ctx, []*logv1.Op{op})
	if controller.IsConflict(err) {
		return nil // the other write queues the key again
	}
	return err
}

// members returns the addresses of a project's Pods. A deleted Pod leaves for good when its node is lost,
// because the trial then continues without waiting for it to stop.
func members(c *cache.Cache, closure *release.Closure) []string {
	c.Lock()
	defer c.Unlock()

	var out []string
	for _, pod := range c.ByNamespace[closure.Namespace] {
		if !pod.Reachable() || !release.InProject(closure.Namespace, pod.Labels) {
			continue
		}

		addr := pod.Addr.String()
		awaited := c.MayRun(pod) && slices.Contains(closure.Members, addr)
		if !pod.Deleting || awaited {
			out = append(out, addr)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
