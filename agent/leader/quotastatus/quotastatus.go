// Package quotastatus records the limits and the usage of each ResourceQuota in its status. The
// status only informs clients: the write path and the scheduler enforce quotas from the objects
// themselves.
//
// Each namespace that has a quota gets a worker, which watches only the kinds that the quotas count.
// The workers do not take turns with the other controllers, because no plan depends on the status.
package quotastatus

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// interval is the minimum time between two syncs of a namespace. The changes in between share
	// one write.
	interval = time.Second
	// retryInterval is the time between attempts after an error.
	retryInterval = 10 * time.Second
)

// Run maintains the status of all quotas until ctx is canceled.
func Run(ctx context.Context, t *controller.Term) error {
	quotas := t.Store.Changed(state.Selector{Kind: object.KindResourceQuota})
	defer quotas.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	workers := map[string]context.CancelFunc{}
	for {
		unused := maps.Clone(workers)
		for _, row := range t.Store.List(object.KindResourceQuota, "", "") {
			namespace := row.Key.Namespace
			delete(unused, namespace)
			if workers[namespace] == nil {
				ctx, cancel := context.WithCancel(ctx)
				workers[namespace] = cancel
				wg.Go(func() { (&worker{Term: t, namespace: namespace}).run(ctx) })
			}
		}
		for namespace, cancel := range unused {
			cancel()
			delete(workers, namespace)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-quotas.C():
		}
	}
}

// A worker maintains the quotas of one namespace.
type worker struct {
	*controller.Term
	namespace string
	charges   map[*state.Row]quota.Charge // of the last sync, so that only changed Pods are decoded
}

func (w *worker) run(ctx context.Context) {
	quotas := w.Store.Changed(state.Selector{Kind: object.KindResourceQuota, Namespace: w.namespace})
	defer quotas.Close()
	for ctx.Err() == nil {
		w.syncAndWait(ctx, quotas)
	}
}

// syncAndWait updates the quotas, and returns when the next sync is due.
func (w *worker) syncAndWait(ctx context.Context, changed *state.Watch) {
	quotas, err := w.quotas()
	counted := w.Store.Changed(w.countedKinds(quotas)...)
	defer counted.Close()
	if err == nil {
		err = w.sync(ctx, quotas)
	}
	if err != nil && !controller.IsConflict(err) { // after a conflict, changed has a signal
		if ctx.Err() == nil {
			w.Log.Warn("cannot update the status of quotas", "namespace", w.namespace, "err", err)
		}
		sleep(ctx, retryInterval)
		return
	}
	sleep(ctx, interval)
	select {
	case <-ctx.Done():
	case <-changed.C():
	case <-counted.C():
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

func (w *worker) quotas() (map[*state.Row]*corev1.ResourceQuota, error) {
	out := map[*state.Row]*corev1.ResourceQuota{}
	for _, row := range w.Store.List(object.KindResourceQuota, w.namespace, "") {
		q, err := object.Decode[corev1.ResourceQuota](row)
		if err != nil {
			return nil, err
		}
		out[row] = q
	}
	return out, nil
}

// countedKinds returns selectors for the rows on which the usage of quotas depends.
func (w *worker) countedKinds(quotas map[*state.Row]*corev1.ResourceQuota) (out []state.Selector) {
	kinds := map[string]bool{}
	for _, q := range quotas {
		if limitsPods(q) {
			kinds[object.KindPod] = true
		}
		for name := range q.Spec.Hard {
			count, ok := quota.CountOf(name)
			if !ok {
				continue
			}
			if count.Group != "" { // the kind of a custom row is PLURAL.GROUP
				kinds[count.Plural+"."+count.Group] = true
			}
			for kind, k := range object.KindsByName {
				if count.Counts(k) {
					kinds[kind] = true
				}
			}
		}
	}
	for kind := range kinds {
		out = append(out, state.Selector{Kind: kind, Namespace: w.namespace})
	}
	return out
}

func limitsPods(q *corev1.ResourceQuota) bool { return len(quota.ForPods(q).Bounds) > 0 }

// sync writes the statuses that have changed.
func (w *worker) sync(ctx context.Context, quotas map[*state.Row]*corev1.ResourceQuota) error {
	all := slices.Collect(maps.Values(quotas))
	charges := map[*state.Row]quota.Charge{}
	if slices.ContainsFunc(all, limitsPods) {
		for _, row := range w.Store.List(object.KindPod, w.namespace, "") {
			charge, known := w.charges[row]
			if !known {
				pod, err := object.Decode[corev1.Pod](row)
				if err != nil {
					return err
				}
				charge = quota.ChargeOf(pod)
			}
			charges[row] = charge
		}
	}
	w.charges = charges
	pods := quota.NewLedger(w.namespace, all, slices.Collect(maps.Values(charges)))
	var ops []*logv1.Op
	for row, q := range quotas {
		quota.SetUsed(q, pods, func(c quota.Count) int64 { return store.Counted(w.Store, c, w.namespace) })
		op, err := object.Put(q, row.Version)
		if err != nil {
			return err
		}
		if !bytes.Equal(op.GetPut().GetBody(), row.Body) && !controller.Full(ops) { // the write triggers a sync for the rest
			ops = append(ops, op)
		}
	}
	_, err := w.Commit(ctx, ops)
	return err
}
