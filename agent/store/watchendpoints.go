package store

import (
	"bytes"
	"context"
	"iter"
	"maps"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// watchEndpoints implements Watch for Endpoints. Most Endpoints are derived from Services and
// EndpointSlices on read, so it watches those kinds too.
func (s *Store) watchEndpoints(ctx context.Context, kind object.Kind, namespace string, view View) iter.Seq2[Events, error] {
	selectors := []state.Selector{
		{Kind: object.KindEndpoints, Namespace: namespace}, {Kind: object.KindService, Namespace: namespace}, {Kind: object.KindEndpointSlice, Namespace: namespace},
	}
	return func(yield func(Events, error) bool) {
		sent := map[state.Key]*state.Row{}
		sliceService := map[state.Key]string{} // the Service of each EndpointSlice
		synced := false
		for batch, err := range s.state().Follow(ctx, 0, "", selectors) {
			if err != nil {
				yield(Events{}, err)
				return
			}
			if batch.Reset {
				clear(sent)
				clear(sliceService)
			}
			out := Events{Reset: batch.Reset, Synced: !batch.More, Index: batch.Index}
			for _, key := range changedEndpoints(&batch, sliceService) {
				rows, _ := s.List(kind, key.Namespace, key.Name, view)
				last := sent[key]
				switch {
				case len(rows) == 0 && last != nil:
					delete(sent, key)
					out.Deleted = append(out.Deleted, last)
				case len(rows) > 0 && (last == nil || !bytes.Equal(last.Body, rows[0].Body)):
					sent[key] = rows[0]
					out.Put = append(out.Put, rows[0])
				}
			}
			if !out.Reset && synced && len(out.Put)+len(out.Deleted) == 0 {
				continue // no Endpoints changed
			}
			synced = out.Synced
			if !yield(out, nil) {
				return
			}
		}
	}
}

// changedEndpoints returns the sorted keys of the Endpoints that a batch may affect, and updates
// sliceService.
func changedEndpoints(batch *state.Batch, sliceService map[state.Key]string) []state.Key {
	changed := map[state.Key]bool{}
	touch := func(namespace, name string) {
		if name != "" {
			changed[state.Key{Kind: object.KindEndpoints, Namespace: namespace, Name: name}] = true
		}
	}
	for _, row := range batch.Puts {
		if row.Key.Kind != object.KindEndpointSlice {
			touch(row.Key.Namespace, row.Key.Name)
			continue
		}
		touch(row.Key.Namespace, sliceService[row.Key])
		if slice, err := object.Decode[discoveryv1.EndpointSlice](row); err == nil {
			sliceService[row.Key] = slice.Labels[object.LabelServiceName]
			touch(row.Key.Namespace, sliceService[row.Key])
		}
	}
	for _, key := range batch.Deletes {
		if key.Kind != object.KindEndpointSlice {
			touch(key.Namespace, key.Name)
			continue
		}
		touch(key.Namespace, sliceService[key])
		delete(sliceService, key)
	}
	return slices.SortedFunc(maps.Keys(changed), state.Key.Compare)
}
