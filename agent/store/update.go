package store

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Change says what becomes of an object, whose values are in clear. It may be called
// several times.
type Change func(open *state.Row) (*manifest.Patched, error)

// UpdateOptions say how to change one object.
type UpdateOptions struct {
	Expect uint64 // the version that the change is based on; 0: whichever is there
	DryRun bool   // check all, change nothing
}

// Update changes one object: by a patch, or as a verb of its own does. It also returns what
// became of the Deployments that read the object.
func (s *Store) Update(ctx context.Context, by Writer, kind object.Kind, namespace, name string, opt UpdateOptions, change Change) (Result, []Result, error) {
	var (
		out  Result
		read map[state.Key]bool // the object itself, if Pods find other contents in it
	)
	index, err := s.commitKinds(ctx, kind.Name == object.KindService, func() (*logv1.Txn, error) {
		row, err := s.Get(kind, namespace, name, name)
		if err != nil {
			return nil, err
		}
		if opt.Expect != 0 && opt.Expect != row.Version {
			return nil, &state.ConflictError{Key: row.Key, Have: row.Version, Want: opt.Expect}
		}
		open, err := s.Unsealed(row)
		if err != nil {
			return nil, err
		}
		changed, err := change(open)
		if err != nil {
			return nil, err
		}
		next := changed.Object
		out = Result{Key: row.Key, Action: changed.Action, Version: row.Version, Generation: next.GetGeneration(), Settles: settles(kind.Name), Object: next}
		if changed.Action == manifest.Unchanged {
			return &logv1.Txn{}, nil
		}
		was, err := object.DecodeAny(open)
		if err != nil {
			return nil, err
		}
		if out.Warnings, err = s.tellScaled(was, next); err != nil {
			return nil, err
		}
		old, err := s.tellScaledData(was, next)
		if err != nil {
			return nil, err
		}
		ofKind, err := s.changeWarnings(next)
		if err != nil {
			return nil, err
		}
		defaults, err := s.otherDefaults(next, nil)
		if err != nil {
			return nil, err
		}
		writers, err := s.newTwoWriters(was, next)
		if err != nil {
			return nil, err
		}
		unleased, err := s.warnUnleased(next)
		if err != nil {
			return nil, err
		}
		out.Warnings = slices.Concat(out.Warnings, old, ofKind, defaults, writers, unleased)
		if template, makes := object.PodTemplateOf(next); makes && template.Path != "" {
			wait, err := s.podsWait(next, nil)
			if err != nil {
				return nil, err
			}
			out.Warnings = append(out.Warnings, wait...)
		}
		if next.GetGeneration() != was.GetGeneration() {
			out.Warnings = append(out.Warnings, slices.Concat(ineffective(next, s.nodeLabels()), warnSize(next))...)
		}
		read = map[state.Key]bool{row.Key: !object.SameContent(was, next)}
		if read[row.Key] {
			restarts, err := s.restarts(row.Key, nil)
			if err != nil {
				return nil, err
			}
			out.Warnings = append(out.Warnings, restarts...)
		}
		if err := checkSize(next, row); err != nil {
			return nil, err
		}
		if err := s.checkStated(next, row); err != nil {
			return nil, err
		}
		op, err := s.admit(by, next, changed.Asked, row, nil)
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
	followers, err := s.followers(read, func(state.Key) bool { return false })
	return out, followers, err
}
