package gc

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// collectSuspects takes the next step for each queued object.
func (g *Collector) collectSuspects(ctx context.Context) error {
	for {
		keys := g.suspects.Take(controller.MaxPods)
		if len(keys) == 0 {
			return nil
		}
		if err := g.collectBatch(ctx, keys); err != nil {
			for _, key := range keys {
				g.suspects.Add(key)
			}
			return err
		}
	}
}

// collectBatch commits one transaction, and queues the keys again that did not fit into it.
func (g *Collector) collectBatch(ctx context.Context, keys []state.Key) error {
	release, err := g.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	var ops []*logv1.Op
	written := map[state.Key]bool{}
	for _, key := range keys {
		row, ok := g.Store.Get(key)
		if !ok {
			continue
		}
		if controller.Full(ops) {
			g.suspects.Add(key)
			continue
		}
		step, err := g.plan(row)
		if refused := (*store.Error)(nil); errors.As(err, &refused) {
			continue // for example a bound volume; the object is checked again when it changes
		}
		if err != nil { // one unreadable row must not block the others
			g.Log.Error("cannot collect object", "key", key, "err", err)
			continue
		}
		step = g.objects.RemoveEndpoints(step, nil)
		if slices.ContainsFunc(step, func(op *logv1.Op) bool { return written[state.KeyOf(op.GetKey())] }) {
			g.suspects.Add(key)
			continue
		}
		for _, op := range step {
			if !op.GetCheck() {
				written[state.KeyOf(op.GetKey())] = true
			}
		}
		ops = append(ops, step...)
	}
	_, err = g.Commit(ctx, ops)
	return err
}

// plan returns the next step for an object, or nothing.
func (g *Collector) plan(row *state.Row) ([]*logv1.Op, error) {
	meta, err := object.Meta(row)
	switch {
	case err != nil:
		return nil, err
	case object.Finalized(meta):
		return g.objects.PlanFinalized(row)
	case deletedWith(meta, metav1.FinalizerOrphanDependents):
		return g.orphanDependents(row)
	case deletedWith(meta, metav1.FinalizerDeleteDependents):
		if blocked, err := g.blocked(row); err != nil || blocked {
			return nil, err
		}
		return g.removeFinalizer(row, metav1.FinalizerDeleteDependents)
	case row.Key.Kind == object.KindCustomResourceDefinition && deletedWith(meta, apiextensionsv1.CustomResourceCleanupFinalizer):
		return g.emptyDefinition(row)
	case meta.GetDeletionTimestamp() != nil || hasOwnCollector(meta):
		return nil, nil
	}
	if definition, ok := meta.(*apiextensionsv1.CustomResourceDefinition); ok {
		if ops, err := g.acceptNames(row, definition); err != nil || len(ops) > 0 {
			return ops, err
		}
	}
	return g.checkOwners(row, meta)
}

// deletedWith reports whether an object is deleted and has the given finalizer.
func deletedWith(meta metav1.Object, finalizer string) bool {
	return meta.GetDeletionTimestamp() != nil && slices.Contains(meta.GetFinalizers(), finalizer)
}

// hasOwnCollector reports whether the controller that generates an object also deletes it. These
// controllers do more than remove the row: they discard a claim's data, or record when an endpoint
// was removed.
func hasOwnCollector(meta metav1.Object) bool {
	obj, ok := meta.(object.Object)
	if !ok {
		return false
	}
	if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok && core.IsEphemeralClaim(claim) {
		return core.DeletedWithPod(claim)
	}
	k := object.KindOf(obj)
	return k.Internal || (k.Name == object.KindPersistentVolumeClaim || k.Name == object.KindEndpointSlice) && object.Generated(obj)
}

// checkOwners deletes an object if all its owners are deleted or wait for their dependents. If an
// owner remains, it removes the references to the others instead.
func (g *Collector) checkOwners(row *state.Row, meta metav1.Object) ([]*logv1.Op, error) {
	var remaining []metav1.OwnerReference
	var checks []*logv1.Op
	waiting := false
	refs := meta.GetOwnerReferences()
	for _, ref := range refs {
		keys := g.objects.OwnerKeys(&ref, row.Key.Namespace)
		var owner *state.Row
		for _, key := range keys {
			if found, ok := g.Store.Get(key); !ok {
				checks = append(checks, object.Check(key, 0))
			} else if found.UID == string(ref.UID) {
				owner = found
			}
		}
		if owner == nil && len(keys) > 0 {
			continue
		}
		if owner != nil && object.Finalizing(owner) {
			ownerMeta, err := object.Meta(owner)
			if err != nil {
				return nil, err
			}
			if deletedWith(ownerMeta, metav1.FinalizerDeleteDependents) {
				waiting = true
				continue
			}
		}
		remaining = append(remaining, ref)
	}
	if len(remaining) == len(refs) {
		return nil, nil
	}
	if len(remaining) > 0 {
		op, err := object.EditMeta(row, func(meta metav1.Object) bool { meta.SetOwnerReferences(remaining); return true })
		return append(checks, op), err
	}
	opt := store.DeleteOptions{Propagation: metav1.DeletePropagationBackground}
	switch finalizers := meta.GetFinalizers(); {
	case slices.Contains(finalizers, metav1.FinalizerOrphanDependents):
		opt.Propagation = metav1.DeletePropagationOrphan
	case slices.Contains(finalizers, metav1.FinalizerDeleteDependents), waiting && len(object.Dependents(g.Store, row)) > 0:
		opt.Propagation = metav1.DeletePropagationForeground
	}
	if pod, ok := meta.(*corev1.Pod); ok && core.PodFinished(pod) {
		opt.Grace = new(int64)
	}
	ops, err := g.objects.PlanRemoval(row, opt)
	if err != nil || len(ops) == 0 {
		return nil, err
	}
	// A workload's Pods may not fit into one transaction. They are collected once it is gone.
	ops = slices.DeleteFunc(ops, func(op *logv1.Op) bool {
		key := state.KeyOf(op.GetKey())
		return key.Kind == object.KindPod && key != row.Key
	})
	return append(ops, checks...), nil
}

// orphanDependents removes the references to owner from some of its dependents. Once none is left,
// it removes the finalizer.
func (g *Collector) orphanDependents(owner *state.Row) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	for _, row := range object.Dependents(g.Store, owner) {
		if controller.Full(ops) {
			break // these writes queue the owner again
		}
		op, err := object.EditMeta(row, func(meta metav1.Object) bool {
			if hasOwnCollector(meta) && row.Key.Kind != object.KindPersistentVolumeClaim { // an orphaned claim keeps its data
				return false
			}
			meta.SetOwnerReferences(slices.DeleteFunc(meta.GetOwnerReferences(), func(ref metav1.OwnerReference) bool { return ref.UID == types.UID(owner.UID) }))
			return true
		})
		if err != nil {
			return nil, err
		}
		if op != nil {
			ops = append(ops, op)
		}
	}
	if len(ops) > 0 {
		return ops, nil
	}
	return g.removeFinalizer(owner, metav1.FinalizerOrphanDependents)
}

// blocked reports whether the foreground deletion of an object must still wait. In a cycle of
// owners that all wait for each other, only dependents outside the cycle count.
func (g *Collector) blocked(root *state.Row) (bool, error) {
	visited := map[string]bool{root.UID: true}
	cycle := false
	waits := false
	for pending := []*state.Row{root}; len(pending) > 0; pending = pending[1:] {
		owner := pending[0]
		for _, row := range object.Dependents(g.Store, owner) {
			meta, err := object.Meta(row)
			if err != nil {
				return false, err
			}
			blocks := slices.ContainsFunc(meta.GetOwnerReferences(), func(ref metav1.OwnerReference) bool {
				return ref.UID == types.UID(owner.UID) && ref.BlockOwnerDeletion != nil && *ref.BlockOwnerDeletion
			})
			if !blocks || hasOwnCollector(meta) {
				continue
			}
			if !deletedWith(meta, metav1.FinalizerDeleteDependents) {
				return true, nil
			}
			waits = true
			cycle = cycle || row.UID == root.UID
			if !visited[row.UID] {
				visited[row.UID] = true
				pending = append(pending, row)
			}
		}
	}
	return waits && !cycle, nil
}

// removeFinalizer removes one of the collector's finalizers, and the row if nothing else holds it.
func (g *Collector) removeFinalizer(row *state.Row, finalizer string) ([]*logv1.Op, error) {
	finalized := false
	op, err := object.EditMeta(row, func(meta metav1.Object) bool {
		meta.SetFinalizers(slices.DeleteFunc(meta.GetFinalizers(), func(f string) bool { return f == finalizer }))
		finalized = object.Finalized(meta)
		return true
	})
	if err != nil || !finalized {
		return []*logv1.Op{op}, err
	}
	return g.objects.PlanFinalized(row)
}
