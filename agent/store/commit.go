package store

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// commit applies the rules to the prepared writes of a set and commits them. If done is false and
// there is no error, the set must be prepared again.
func (s *Store) commit(ctx context.Context, set *changeSet) (done bool, err error) {
	locked := false
	defer func() {
		if locked {
			s.serviceIPs.pending = nil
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
	if set.restore != nil || slices.ContainsFunc(set.writes, (*write).allocates) {
		if err := lock(); err != nil {
			return false, err
		}
		if err := s.beginAllocations(ctx, set); err != nil {
			return false, err
		}
	}
	ops, rejected, err := s.plan(set)
	if err != nil {
		return false, err
	}
	if granted, err := s.allow(set, rejected.violations); granted || err != nil {
		return false, err
	}
	if err := rejected.err(); err != nil {
		return false, err
	}
	if ops, err = s.complete(set, ops); err != nil {
		return false, err
	}
	namespaces, open := s.guardNamespaces(ops)
	if !open && !set.rechecked { // a namespace may have been deleted after it was checked
		set.rechecked = true
		return false, nil
	}
	definitions, err := s.guardDefinitions(set, ops)
	if err != nil {
		return false, err
	}
	quotas, err := s.checkAllQuotas(set, ops)
	if len(quotas) > 0 && !locked { // these writes all update the quota, and would conflict
		if err = lock(); err == nil {
			quotas, err = s.checkAllQuotas(set, ops)
		}
	}
	if err != nil {
		return false, err
	}
	if err := s.checkOperations(set); err != nil {
		return false, err
	}
	index := s.state().Index()
	stores := len(ops) > 0 && !set.DryRun && !set.trial
	if stores {
		index, err = s.cfg.Log.Commit(ctx, &logv1.Txn{Ops: slices.Concat(ops, quotas, namespaces, definitions)})
		if errors.As(err, new(*state.ConflictError)) {
			return false, nil
		} else if err != nil {
			return false, err
		}
	}
	for _, w := range set.writes {
		r := &w.result
		written := stores && w.dirty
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
func (w *write) allocates() bool {
	return w.dirty && slices.Contains([]string{object.KindService, object.KindRouter, object.KindCustomResourceDefinition}, w.Key.Kind)
}

// plan runs the steps for each write. It returns the operations and the reasons to reject the set.
func (s *Store) plan(set *changeSet) (ops []*logv1.Op, rejected rejections, err error) {
	set.resolver = nil
	for _, w := range set.writes {
		more, err := s.planWrite(w)
		if e, ok := errors.AsType[*Error](err); ok && w.saved != nil && e.Field != "" {
			e.Message = describeKey(w.Key) + ": " + e.Message
		}
		if !rejected.add(w.Key, err) {
			return nil, rejected, err
		}
		ops = append(ops, more...)
	}
	return ops, rejected, nil
}

func (s *Store) planWrite(w *write) (ops []*logv1.Op, err error) {
	if w.err != nil {
		return nil, w.err
	}
	if w.Delete != nil {
		return s.planDeletion(w)
	}
	if w.dirty {
		op, err := s.runSteps(w)
		if err != nil {
			return nil, err
		}
		ops = []*logv1.Op{op}
		w.result.Gone = op.GetDelete()
	}

	w.result.Object = w.next
	if w.next != nil {
		w.result.Generation = w.next.GetGeneration()
		w.result.Settles = w.result.Settles || s.growsMirror(w) || s.undeletesMirror(w)
		w.result.Settles = w.result.Settles && w.next.GetDeletionTimestamp() == nil // a deleted object never becomes ready
	}
	return ops, nil
}

// complete adds the warnings and differences to the results of an admitted set, and returns ops
// with the consequences for other rows.
func (s *Store) complete(set *changeSet, ops []*logv1.Op) (_ []*logv1.Op, err error) {
	warnResizeObstacles(set)
	if err := s.warn(set); err != nil {
		return nil, err
	}
	if err := set.compare(); err != nil {
		return nil, err
	}
	for _, w := range set.writes {
		if w.Also != nil {
			more, err := w.Also(&w.result)
			if err != nil {
				return nil, err
			}
			ops = append(ops, more...)
		}
	}
	if set.finish != nil {
		if ops, err = set.finish(ops); err != nil {
			return nil, err
		}
	}
	if ops, err = s.markUsedNamespaces(s.RemoveEndpoints(ops, set.contains)); err != nil {
		return nil, err
	}
	return s.takeOverCopies(set, ops)
}

// compare reports the differences and conflicts in a diff. Otherwise it rejects a set that would
// overwrite the fields of other writers, unless it is forced.
func (set *changeSet) compare() (err error) {
	var conflicts []*manifest.Error
	for _, w := range set.writes {
		if !set.apply.Diff {
			conflicts = append(conflicts, w.conflicts...)
			continue
		}
		old := w.old
		if w.Delete != nil && w.before != nil {
			if old, err = object.DecodeAny(w.before); err != nil {
				return err
			}
		}
		if w.result.Diff, err = printer.Diff(old, w.next); err != nil {
			return err
		}
		for _, e := range w.conflicts {
			w.result.Conflicts = append(w.result.Conflicts, e.Error())
		}
	}
	if len(conflicts) == 0 || set.apply.Force {
		return nil
	}
	joined := manifest.Join(conflicts)
	return withField(conflicts[0].Path, errorf(Refused, joined.Hint, "%s%s", joined, nothingChanged))
}

// transact commits the operations that plan returns, for the bookkeeping that is no change to one
// object. plan is called again after a conflict.
func (s *Store) transact(ctx context.Context, plan func() ([]*logv1.Op, error)) error {
	set := newChangeSet(Cluster(""), Options{})
	set.finish = func([]*logv1.Op) ([]*logv1.Op, error) { return plan() }
	return s.run(ctx, set)
}
