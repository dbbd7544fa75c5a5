package store

import (
	"context"
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
)

// Get returns an object's row. displayName is the name that the user gave, which is used in errors.
func (s *Store) Get(kind object.Kind, namespace, name, displayName string) (*state.Row, error) {
	row, ok := s.state().Get(state.Key{Kind: kind.Name, Namespace: namespace, Name: name})
	if !ok {
		return nil, s.Missing(kind, namespace, displayName)
	}
	return row, nil
}

// Missing returns a NotFound error, with a hint if a similar object exists.
func (s *Store) Missing(kind object.Kind, namespace, name string) error {
	var local, elsewhere []string
	for _, row := range s.state().List(kind.Name, "", "") {
		switch {
		case row.Key.Namespace == namespace:
			local = append(local, row.Key.Name)
		case row.Key.Name == name:
			elsewhere = append(elsewhere, row.Key.Namespace)
		}
	}
	err := reject.NotFoundError(kind, namespace, name)
	if kind.Name == object.KindStorageClass && name == storage.ClassMirrored {
		err.Hint = "the built-in class cannot be changed or deleted; to replace it, apply a StorageClass with that name"
	} else if near := schema.NearestName(name, local); near != "" {
		err.Hint = "did you mean " + near + "?"
	} else if len(elsewhere) > 0 {
		err.Hint = "add -n " + elsewhere[0] + " to use the one in that namespace" // the CLI looks for "add -n "
	}
	return err
}

// A View returns the version of a row that a reader sees, or nil to filter the row out.
type View func(*state.Row) *state.Row

// List returns the objects of a kind from a consistent snapshot, and the snapshot's index. An empty
// namespace or name matches all.
func (s *Store) List(kind object.Kind, namespace, name string, view View) (rows []*state.Row, index uint64) {
	var all []*state.Row
	s.state().Read(func(v state.View) {
		index = v.Index()
		if name == "" {
			all = v.List(kind.Name, namespace, "")
		} else if row, ok := v.Get(state.Key{Kind: kind.Name, Namespace: namespace, Name: name}); ok {
			all = []*state.Row{row}
		}
	})
	if kind.Name == object.KindEndpoints {
		all = slices.Concat(all, s.selectedEndpoints(namespace, name))
		slices.SortFunc(all, func(a, b *state.Row) int { return a.Key.Compare(b.Key) })
	}
	if len(all) == 0 && name != "" {
		all = s.builtinRole(state.Key{Kind: kind.Name, Namespace: namespace, Name: name})
	}
	if kind.Name == object.KindPriorityClass {
		all = slices.Concat(lookup.SystemClasses(name), all)
	}
	if kind.Name == object.KindStorageClass {
		all = slices.Concat(s.builtinStorageClass(name), all)
	}
	for _, row := range all {
		row = view(row)
		if row != nil {
			rows = append(rows, row)
		}
	}
	return rows, index
}

// Events is a batch of changes that became visible together.
type Events struct {
	Reset   bool // discard all earlier events; a new snapshot starts here
	Synced  bool // the watcher has received the full current state
	Index   uint64
	Put     []*state.Row
	Deleted []*state.Row // last state of objects that were deleted or no longer match the view
}

// Watch sends a snapshot and then every change, until ctx is done.
func (s *Store) Watch(ctx context.Context, kind object.Kind, namespace string, view View) iter.Seq2[Events, error] {
	if kind.Name == object.KindEndpoints {
		return s.watchEndpoints(ctx, kind, namespace, view)
	}
	return func(yield func(Events, error) bool) {
		sent := map[state.Key]*state.Row{}
		drop := func(out *Events, key state.Key) {
			if last := sent[key]; last != nil {
				delete(sent, key)
				out.Deleted = append(out.Deleted, last)
			}
		}
		for batch, err := range s.state().Follow(ctx, 0, "", []state.Selector{{Kind: kind.Name, Namespace: namespace}}) {
			if err != nil {
				yield(Events{}, err)
				return
			}
			out := Events{Reset: batch.Reset, Synced: !batch.More, Index: batch.Index}
			if batch.Reset {
				clear(sent)
			}
			for _, row := range batch.Puts {
				if shown := view(row); shown != nil {
					sent[row.Key] = shown
					out.Put = append(out.Put, shown)
				} else {
					drop(&out, row.Key)
				}
			}
			for _, key := range batch.Deletes {
				drop(&out, key)
			}
			if !yield(out, nil) {
				return
			}
		}
	}
}

// selectedEndpoints returns the Endpoints of all Services that have a selector, or only of the
// named Service. Kubernetes stores both Endpoints and EndpointSlices. skein derives the Endpoints
// from the slices on each read.
func (s *Store) selectedEndpoints(namespace, name string) (out []*state.Row) {
	v := s.state()
	services := v.List(object.KindService, namespace, "")
	if name != "" {
		services = nil
		if row, exists := v.Get(state.Key{Kind: object.KindService, Namespace: namespace, Name: name}); exists {
			services = []*state.Row{row}
		}
	}
	for _, row := range services {
		svc, err := object.Decode[corev1.Service](row)
		if err != nil || len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
			continue
		}
		if _, stored := v.Get(state.Key{Kind: object.KindEndpoints, Namespace: svc.Namespace, Name: svc.Name}); stored {
			continue // written before the Service had a selector
		}
		version := row.Version
		var parts []*discoveryv1.EndpointSlice
		for _, item := range v.List(object.KindEndpointSlice, svc.Namespace, object.LabelIndex(object.LabelServiceName, svc.Name)) {
			if slice, err := object.Decode[discoveryv1.EndpointSlice](item); err == nil && networking.Selected(slice) {
				parts = append(parts, slice)
				version = max(version, item.Version)
			}
		}
		if enc, err := object.Encode(networking.EndpointsOf(svc, parts)); err == nil {
			derived := state.RowOf(enc)
			derived.Version = version
			out = append(out, derived)
		}
	}
	return out
}

// Read is like Get, but also returns Endpoints that are derived from EndpointSlices, and the
// built-in StorageClass.
func (s *Store) Read(kind object.Kind, namespace, name, displayName string) (row *state.Row, err error) {
	if row, err = s.Get(kind, namespace, name, displayName); err != nil && kind.Name == object.KindEndpoints {
		if derived := s.selectedEndpoints(namespace, name); len(derived) > 0 {
			return derived[0], nil
		}
	}
	if err != nil && kind.Name == object.KindStorageClass && name != "" {
		if builtin := s.builtinStorageClass(name); len(builtin) > 0 {
			return builtin[0], nil
		}
	}
	return row, err
}

// EventsAbout returns the Events about an object. namespace is empty for a cluster-scoped object.
//
// A client can put any UID into an Event, so an Event counts only if it also names the object's
// namespace. Validation ties that name to the namespace of the Event.
func (s *Store) EventsAbout(namespace, uid string) []*state.Row {
	rows := s.state().List(object.KindEvent, namespace, object.AboutIndex(uid))
	if namespace != "" {
		return rows
	}
	return slices.DeleteFunc(rows, func(row *state.Row) bool {
		e, err := object.Decode[corev1.Event](row)
		return err == nil && e.InvolvedObject.Namespace != ""
	})
}

// builtinStorageClass returns a row for the class "mirrored", which is not stored. It returns none
// if name selects another class, or if a stored class takes precedence.
func (s *Store) builtinStorageClass(name string) []*state.Row {
	_, stored := s.state().Get(state.Key{Kind: object.KindStorageClass, Name: storage.ClassMirrored})
	if stored || name != "" && name != storage.ClassMirrored {
		return nil
	}
	class := &storagev1.StorageClass{Provisioner: storage.MirroredProvisioner, AllowVolumeExpansion: new(true)}
	class.Name = storage.ClassMirrored
	class.UID = storage.ClassMirrored
	object.Default(class)
	encoded, err := object.Encode(class)
	if err != nil {
		return nil // unreachable: the class is constant
	}
	return []*state.Row{state.RowOf(encoded)}
}

// builtinRole returns the row of the built-in role or binding with the given key, if there is one.
func (s *Store) builtinRole(key state.Key) []*state.Row {
	if !authz.IsBuiltin(key) {
		return nil
	}
	return slices.DeleteFunc(s.authorizer.BuiltinRows(key.Kind), func(row *state.Row) bool { return row.Key != key })
}
