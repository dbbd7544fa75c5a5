package store

import (
	"context"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Change computes the new state of an object from its unsealed row. It may be called more than
// once.
type Change func(unsealed *state.Row) (*manifest.Patched, error)

// UpdateOptions controls how one object is updated.
type UpdateOptions struct {
	Expect uint64 // version that the change is based on; 0 means any
	DryRun bool   // run all checks but do not commit
}

// Update applies change to one object. It is used by patches and by commands that change specific
// fields. It also returns results for the Deployments that roll out because they use the object.
func (s *Store) Update(ctx context.Context, by Writer, kind object.Kind, namespace, name string, opt UpdateOptions, change Change) (Result, []Result, error) {
	var (
		out           Result
		changedConfig map[state.Key]bool // true for the object if its ConfigMap or Secret contents changed
	)
	if err := checkSystemNamespace(by, state.Key{Kind: kind.Name, Namespace: namespace, Name: name}); err != nil {
		return out, nil, err
	}
	reviews := newReviews(by, opt.DryRun, nil)
	index, err := s.commitReviewed(ctx, reviews, allocates(kind.Name), func() (*logv1.Txn, error) {
		row, err := s.Get(kind, namespace, name, name)
		if err != nil {
			return nil, err
		}
		if opt.Expect != 0 && opt.Expect != row.Version {
			return nil, &state.ConflictError{Key: row.Key, Have: row.Version, Want: opt.Expect}
		}
		unsealed, err := s.Unsealed(row)
		if err != nil {
			return nil, err
		}
		changed, err := change(unsealed)
		if err != nil {
			return nil, err
		}
		next := changed.Object
		out = Result{Key: row.Key, Action: changed.Action, Version: row.Version, Generation: next.GetGeneration(), Settles: settles(kind.Name), Object: next}
		if changed.Action == manifest.Unchanged {
			return &logv1.Txn{}, nil
		}
		old, err := object.DecodeAny(unsealed)
		if err != nil {
			return nil, err
		}
		if next, err = s.reviewChange(reviews, row, old, next, &out); err != nil {
			return nil, err
		}
		if out.Object, out.Generation = next, next.GetGeneration(); out.Action == manifest.Unchanged {
			return &logv1.Txn{}, nil
		}
		changedConfig = map[state.Key]bool{row.Key: !object.SameContent(old, next)}
		wakeForRollout(old, next)
		op, err := s.planSingle(&write{by: by, before: row, old: old, next: next, requested: changed.Requested}, &out)
		if err != nil {
			return nil, err
		}
		txn := &logv1.Txn{Ops: []*logv1.Op{op}}
		if opt.DryRun {
			_, err := CheckCounts(s.state(), txn.GetOps())
			return &logv1.Txn{}, err
		}
		return txn, nil
	})
	if err != nil || opt.DryRun {
		return out, nil, err
	}
	if out.Action != manifest.Unchanged {
		out.Version = index
	}
	affected, err := s.affectedDeployments(changedConfig, func(state.Key) bool { return false })
	return out, affected, err
}
