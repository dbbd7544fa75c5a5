package store

import (
	"context"
	"iter"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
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
	err := NotFoundError(kind, namespace, name)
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
		all = slices.Concat(systemClasses(name), all)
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
