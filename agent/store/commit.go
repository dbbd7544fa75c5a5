package store

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/store/internal/claims"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// commit applies the rules to the prepared writes of a set and commits them. If done is false and
// there is no error, the set must be prepared again.
func (s *Store) commit(ctx context.Context, set *request.Set) (done bool, err error) {
	locked := false
	defer func() {
		if locked {
			s.addresses.End()
			<-s.allocation
		}
	}()
	lock := func() error {
		select {
		case s.allocation <- struct{}{}:
			locked = true
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if set.Restore != nil || slices.ContainsFunc(set.Writes, allocates) {
		if err := lock(); err != nil {
			return false, err
		}
		if err := s.addresses.Begin(ctx, set); err != nil {
			return false, err
		}
		if set.Restore != nil {
			s.restores.BeginRestore(set)
		}
	}
	ops, rejected, err := s.plan(set)
	if err != nil {
		return false, err
	}
	if granted, err := s.allow(set, rejected.Violations); granted || err != nil {
		return false, err
	}
	if err := rejected.Err(); err != nil {
		return false, err
	}
	if ops, err = s.complete(set, ops); err != nil {
		return false, err
	}
	namespaces, open := s.removal.GuardNamespaces(ops)
	if !open && !set.Rechecked { // a namespace may have been deleted after it was checked
		set.Rechecked = true
		return false, nil
	}
	definitions, err := s.extensions.GuardDefinitions(set, ops)
	if err != nil {
		return false, err
	}
	quotas, err := s.quotas.CheckAllQuotas(set, ops)
	if len(quotas) > 0 && !locked { // these writes all update the quota, and would conflict
		if err = lock(); err == nil {
			quotas, err = s.quotas.CheckAllQuotas(set, ops)
		}
	}
	if err != nil {
		return false, err
	}
	if err := s.projects.CheckOperations(set); err != nil {
		return false, err
	}
	index := s.state().Index()
	stores := len(ops) > 0 && !set.DryRun && !set.Trial
	if stores {
		index, err = s.cfg.Log.Commit(ctx, &logv1.Txn{Ops: slices.Concat(ops, quotas, namespaces, definitions)})
		if errors.As(err, new(*state.ConflictError)) {
			return false, nil
		} else if err != nil {
			return false, err
		}
	}
	for _, w := range set.Writes {
		r := &w.Result
		written := stores && w.Dirty
		if written || w.Delete != nil {
			r.Version = index
		}
		if written && r.Object != nil {
			r.Object.SetResourceVersion(strconv.FormatUint(index, 10))
		}
	}
	return true, nil
}

// allocates reports whether a write may claim an address, a port or the name of a kind.
func allocates(w *request.Write) bool {
	return w.Dirty && slices.Contains([]string{object.KindService, object.KindRouter, object.KindCustomResourceDefinition}, w.Key.Kind)
}

// plan runs the steps for each write. It returns the operations and the reasons to reject the set.
func (s *Store) plan(set *request.Set) (ops []*logv1.Op, rejected reject.List, err error) {
	set.Resolver = nil
	for _, w := range set.Writes {
		more, err := s.planWrite(w)
		if e, ok := errors.AsType[*Error](err); ok && w.Saved != nil && e.Field != "" {
			e.Message = describe.Key(w.Key) + ": " + e.Message
		}
		if !rejected.Add(w.Key, err) {
			return nil, rejected, err
		}
		ops = append(ops, more...)
	}
	return ops, rejected, nil
}

func (s *Store) planWrite(w *request.Write) (ops []*logv1.Op, err error) {
	if w.Err != nil {
		return nil, w.Err
	}
	if w.Delete != nil {
		return s.removal.PlanDeletion(w)
	}
	if w.Dirty {
		op, err := s.runSteps(w)
		if err != nil {
			return nil, err
		}
		ops = []*logv1.Op{op}
		w.Result.Gone = op.GetDelete()
	}

	w.Result.Object = w.Next
	if w.Next != nil {
		w.Result.Generation = w.Next.GetGeneration()
		w.Result.Settles = w.Result.Settles || s.claims.GrowsMirror(w) || s.claims.UndeletesMirror(w)
		w.Result.Settles = w.Result.Settles && w.Next.GetDeletionTimestamp() == nil // a deleted object never becomes ready
	}
	return ops, nil
}

// complete adds the warnings and differences to the results of an admitted set, and returns ops
// with the consequences for other rows.
func (s *Store) complete(set *request.Set, ops []*logv1.Op) (_ []*logv1.Op, err error) {
	claims.WarnResizeObstacles(set)
	if err := s.warn(set); err != nil {
		return nil, err
	}
	if err := compare(set); err != nil {
		return nil, err
	}
	for _, w := range set.Writes {
		if w.Also != nil {
			more, err := w.Also(&w.Result)
			if err != nil {
				return nil, err
			}
			ops = append(ops, more...)
		}
	}
	if set.Finish != nil {
		if ops, err = set.Finish(ops); err != nil {
			return nil, err
		}
	}
	if ops, err = s.markUsedNamespaces(s.removal.RemoveEndpoints(ops, set.Contains)); err != nil {
		return nil, err
	}
	return s.previews.TakeOverCopies(set, ops)
}

// compare reports the differences and conflicts in a diff. Otherwise it rejects a set that would
// overwrite the fields of other writers, unless it is forced.
func compare(set *request.Set) (err error) {
	var conflicts []*manifest.Error
	for _, w := range set.Writes {
		if !set.Apply.Diff {
			conflicts = append(conflicts, w.Conflicts...)
			continue
		}
		old := w.Old
		if w.Delete != nil && w.Before != nil {
			if old, err = object.DecodeAny(w.Before); err != nil {
				return err
			}
		}
		if w.Result.Diff, err = printer.Diff(old, w.Next); err != nil {
			return err
		}
		for _, e := range w.Conflicts {
			w.Result.Conflicts = append(w.Result.Conflicts, e.Error())
		}
	}
	if len(conflicts) == 0 || set.Apply.Force {
		return nil
	}
	joined := manifest.Join(conflicts)
	return reject.WithField(conflicts[0].Path, reject.Errorf(Refused, joined.Hint, "%s%s", joined, reject.NothingChanged))
}

// transact commits the operations that plan returns, for the bookkeeping that is no change to one
// object. plan is called again after a conflict.
func (s *Store) transact(ctx context.Context, plan func() ([]*logv1.Op, error)) error {
	set := request.NewSet(request.Cluster(""), Options{})
	set.Finish = func([]*logv1.Op) ([]*logv1.Op, error) { return plan() }
	return s.run(ctx, set)
}

// commitResize is like commit, but keeps the scheduler from giving the same room to another Pod. It
// waits for the scheduler before it takes the allocation lock, in the same order as an eviction.
func (s *Store) commitResize(ctx context.Context, set *request.Set) (done bool, err error) {
	if s.cfg.Resize == nil || set.DryRun {
		return s.commit(ctx, set)
	}
	err = s.cfg.Resize(ctx, func() (index uint64, err error) {
		done, err = s.commit(ctx, set)
		if done {
			index = set.Writes[0].Result.Version
		}
		return index, err
	})
	return done, err
}
