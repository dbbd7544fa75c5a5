package service

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func (w *Controller) endpointsChanged(key state.Key, row *state.Row) error {
	svcKey := state.Key{Kind: object.KindService, Namespace: key.Namespace, Name: key.Name}
	w.stale.Add(svcKey)
	if row == nil {
		delete(w.manual, svcKey)
		return nil
	}
	e, err := object.Decode[object.Endpoints](row)
	if err == nil {
		w.manual[svcKey] = e
	}
	return err
}

// mirrored returns the EndpointSlices that mirror the user-managed Endpoints of a Service without a
// selector. The caller must hold the cache's lock.
func (w *Controller) mirrored(s *corev1.Service) map[string]*discoveryv1.EndpointSlice {
	if s == nil || s.Spec.Type == corev1.ServiceTypeExternalName {
		return nil
	}
	e := w.manual[object.KeyOf(s)]
	if e == nil {
		return nil
	}
	out := map[string]*discoveryv1.EndpointSlice{}
	for i, slice := range networking.SlicesOf(e) {
		slice.Name = sliceName(e.Name, "endpoints", 0, i)
		slice.OwnerReferences = append(slice.OwnerReferences, object.ControllerRef(e))
		out[slice.Name] = slice
	}
	return out
}

// User-managed endpoints may point to a Pod in their own namespace. A minute after that Pod is
// deleted, a Pod in any namespace can reuse its address. Before that can happen, the controller
// removes the address from the Pod addresses that the endpoints may route to.

// manualPodAddresses returns all Pod addresses that user-managed endpoints may route to.
func (w *Controller) manualPodAddresses() []state.Key {
	var out []state.Key
	for _, name := range []string{object.KindEndpoints, object.KindEndpointSlice} {
		for _, row := range w.Store.List(name, "", "") {
			for _, s := range row.Index {
				if addr, ok := strings.CutPrefix(s, kind.IndexAddress); ok {
					out = append(out, state.Key{Namespace: row.Key.Namespace, Name: addr})
				}
			}
		}
	}
	return out
}

func (w *Controller) reconcileLostAddress(ctx context.Context, lost state.Key) error {
	w.Cache.Lock()
	for _, p := range w.Cache.ByNamespace[lost.Namespace] {
		if p.Addr.IsValid() && p.Addr.String() == lost.Name && !p.Finished() {
			w.Cache.Unlock()
			return nil
		}
	}
	w.Cache.Unlock()
	var ops []*logv1.Op
	for _, name := range []string{object.KindEndpoints, object.KindEndpointSlice} {
		for _, row := range w.Store.List(name, lost.Namespace, object.AddressIndex(lost.Name)) {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			networking.SetPodAddresses(obj, slices.DeleteFunc(networking.PodAddresses(obj.GetAnnotations()), func(a string) bool { return a == lost.Name }))
			op, err := object.Put(obj, row.Version)
			if err != nil {
				return err
			}
			ops = append(ops, op)
		}
	}
	_, err := w.Commit(ctx, ops)
	return err
}
