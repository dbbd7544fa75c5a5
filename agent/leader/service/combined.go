package service

import (
	"bytes"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// combineInterval is the minimum time between updates of ServiceEndpoints. No traffic depends on
	// them, so the changes of a rollout are written in batches.
	combineInterval = 500 * time.Millisecond
)

// combineLater queues Services whose ServiceEndpoints may be out of date.
func (w *Controller) combineLater(services []state.Key) {
	for _, key := range services {
		w.uncombined.Add(key)
	}
	if len(services) > 0 {
		w.combineQueue.Add(controller.Everything)
	}
}

// combinedKeys queues the Services of all ServiceEndpoints, in case one was deleted while no leader
// was watching.
func (w *Controller) combinedKeys() []state.Key {
	for _, row := range w.Store.List(object.KindServiceEndpoints, "", "") {
		key := state.Key{Kind: object.KindService, Namespace: row.Key.Namespace, Name: row.Key.Name}
		if _, exists := w.Store.Get(key); !exists {
			w.uncombined.Add(key)
		}
	}
	return []state.Key{controller.Everything}
}

// reconcileCombined updates the ServiceEndpoints of the queued Services.
func (w *Controller) reconcileCombined(ctx context.Context, _ state.Key) error {
	if w.uncombined.Len() == 0 {
		return nil
	}
	if wait := combineInterval - time.Since(w.lastCombined); wait > 0 {
		return reconcile.After(wait)
	}
	for keys := w.uncombined.Take(w.uncombined.Len()); len(keys) > 0; {
		done, err := w.writeCombined(ctx, keys)
		if err != nil {
			for _, key := range keys {
				w.uncombined.Add(key)
			}
			if controller.IsConflict(err) {
				return reconcile.After(combineInterval)
			}
			return err
		}
		keys = keys[done:]
	}
	return nil
}

// writeCombined commits one transaction, and returns how many of the Services it covers.
func (w *Controller) writeCombined(ctx context.Context, services []state.Key) (done int, err error) {
	var ops []*logv1.Op
	for ; done < len(services) && !controller.Full(ops); done++ {
		op, err := w.planCombined(services[done])
		if err != nil {
			return 0, err
		}
		if op != nil {
			ops = append(ops, op)
			w.lastCombined = time.Now()
		}
	}
	_, err = w.Commit(ctx, ops)
	return done, err
}

// planCombined returns the operation that updates a Service's ServiceEndpoints, or nil.
func (w *Controller) planCombined(service state.Key) (*logv1.Op, error) {
	want, err := w.combined(service)
	if err != nil {
		return nil, err
	}
	row, exists := w.Store.Get(state.Key{Kind: object.KindServiceEndpoints, Namespace: service.Namespace, Name: service.Name})
	switch {
	case want == nil && exists:
		return object.Remove(row, w.Now()), nil
	case want == nil:
		return nil, nil
	case !exists:
		return object.Put(want, 0)
	}
	op, err := object.Put(want, row.Version)
	if err != nil || bytes.Equal(op.GetPut().GetBody(), row.Body) {
		return nil, err
	}
	return op, nil
}

// combined returns the desired ServiceEndpoints of a Service. It returns nil if the cluster does not
// manage the Service's endpoints, or if a user has stored Endpoints with its name.
func (w *Controller) combined(service state.Key) (*networking.ServiceEndpoints, error) {
	row, exists := w.Store.Get(service)
	if _, manual := w.Store.Get(state.Key{Kind: object.KindEndpoints, Namespace: service.Namespace, Name: service.Name}); manual || !exists {
		return nil, nil
	}
	s, err := object.Decode[corev1.Service](row)
	if err != nil {
		return nil, err
	}
	var parts []*discoveryv1.EndpointSlice
	for _, row := range w.Store.List(object.KindEndpointSlice, s.Namespace, object.LabelIndex(object.LabelServiceName, s.Name)) {
		slice, err := object.Decode[discoveryv1.EndpointSlice](row)
		if err != nil {
			return nil, err
		}
		if networking.Selected(slice) {
			parts = append(parts, slice)
		}
	}
	if firstPair(s) == "" && len(parts) == 0 {
		return nil, nil
	}
	return networking.CombineSlices(s, parts), nil
}
