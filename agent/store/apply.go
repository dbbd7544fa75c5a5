package store

import (
	"context"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/printer"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// ApplyOptions say how to apply manifests. The zero value changes what differs.
type ApplyOptions struct {
	Create bool // nothing of that name may be there
	Force  bool // overwrite what others have set since by other verbs
	DryRun bool // change nothing
	Diff   bool // likewise, and tell the differences and conflicts
	Allow  bool // have namespaces allow what the Pods ask of their machines
	// Prune selects by labels what earlier manifests made and these no longer name, to
	// delete it; nil: nothing.
	Prune func(labels map[string]string) bool
}

// Applied is what became of all manifests.
type Applied struct {
	Results []Result
	Objects []object.Object // as they are, or would be, values in clear
	Skipped int             // manifests of what the cluster makes by itself
}

// An applySet is the objects of one request to apply, all or none of which are changed.
type applySet struct {
	ApplyOptions
	by        Writer
	manifests []manifest.Manifest

	allowed map[string][]lack   // what namespaces allow from now on
	given   []manifest.Manifest // the manifests, and the namespaces that allow more

	// What follows is found anew whenever the transaction is made anew.
	txn           *logv1.Txn
	out           *Applied
	conflicts     []*manifest.Error  // what others have set and would be lost
	changedConfig map[state.Key]bool // ConfigMaps and Secrets whose contents are others
}

// Create makes new objects, all or none.
func (s *Store) Create(ctx context.Context, by Writer, manifests []manifest.Manifest) (*Applied, error) {
	return s.Apply(ctx, by, manifests, ApplyOptions{Create: true})
}

// Apply makes objects what manifests say, all or none.
func (s *Store) Apply(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions) (*Applied, error) {
	opt.DryRun = opt.DryRun || opt.Diff
	set := &applySet{ApplyOptions: opt, by: by, manifests: manifests, given: manifests}
	services := slices.ContainsFunc(manifests, func(m manifest.Manifest) bool { return m.Kind.Name == object.KindService })
	index, err := s.commitKinds(ctx, services, func() (*logv1.Txn, error) {
		var err error
		if set.manifests, err = s.withSystemNamespaces(manifests); err != nil {
			return nil, err
		}
		if services {
			s.serviceIPs.applied = poolsIn(manifests)
			if err := s.serviceIPs.releasePorts(manifests); err != nil {
				return nil, err
			}
		}
		if set.allowed == nil {
			set.given = s.withUpdatedNamespaces(set.manifests)
		}
		if err := s.planApply(set); err != nil {
			return nil, err
		}
		if set.DryRun {
			_, err := CheckCounts(s.state(), set.txn.GetOps())
			return &logv1.Txn{}, err
		}
		return set.txn, nil
	})
	if err != nil {
		return nil, err
	}
	for i := range set.out.Results {
		if r := &set.out.Results[i]; r.Action != manifest.Unchanged {
			r.Version = index
		}
	}
	if set.DryRun {
		return set.out, nil
	}
	followers, err := s.followers(set.changedConfig, set.names)
	set.out.Results = append(set.out.Results, followers...)
	return set.out, err
}

// names reports whether the set has a manifest of an object.
func (a *applySet) names(key state.Key) bool {
	return slices.ContainsFunc(a.manifests, func(m manifest.Manifest) bool { return m.Key() == key })
}

// planApply finds out what a set changes, and what speaks against it.
func (s *Store) planApply(set *applySet) error {
	set.txn, set.out, set.conflicts, set.changedConfig = &logv1.Txn{}, &Applied{}, nil, map[state.Key]bool{}
	if err := s.freePruned(set); err != nil {
		return err
	}
	refused := refusals{by: set.by}
	for i := range set.manifests {
		m := &set.manifests[i]
		if _, there := s.state().Get(m.Key()); !there && m.Remade() {
			set.out.Skipped++
			continue
		}
		if err := s.planNext(set, m); !refused.take(m.Key(), err) {
			return err
		}
	}
	if again, err := s.allow(set, refused.lacks); again || err != nil {
		if err != nil {
			return err
		}
		return s.planApply(set)
	}
	if err := refused.err(); err != nil {
		return err
	}
	for i := range set.out.Objects {
		for _, tell := range []func(*applySet, int) ([]string, error){s.tellScaling, s.tellOldData, s.tellStorage, s.tellImageFiles, s.tellCreated, s.tellPods, s.tellLimits, s.tellChanged, s.tellClash, s.tellOpen, s.warnMetalLB, s.tellStated, s.tellAccess, s.tellRestart, s.tellDefaultClass, s.warnTwoWriters, s.warnChanged} {
			told, err := tell(set, i)
			if err != nil {
				return err
			}
			set.out.Results[i].Warnings = append(set.out.Results[i].Warnings, told...)
		}
	}
	s.tellMissing(set)
	s.tellIneffective(set)
	if len(set.conflicts) > 0 {
		err := manifest.Join(set.conflicts)
		return in(set.conflicts[0].Path, errorf(Refused, err.Hint, "%s; nothing was changed", err))
	}
	if err := s.writeAllowed(set); err != nil {
		return err
	}
	return s.prune(set)
}

// planNext decides about one object of a set.
func (s *Store) planNext(set *applySet, m *manifest.Manifest) error {
	one, err := s.planObject(set, m)
	if err != nil {
		return err
	}
	if set.Diff {
		if one.result.Diff, err = printer.Diff(one.was, one.is); err != nil {
			return err
		}
		for _, e := range one.conflicts {
			one.result.Conflicts = append(one.result.Conflicts, e.Error())
		}
	} else if !set.Force {
		set.conflicts = append(set.conflicts, one.conflicts...)
	}
	if !object.SameContent(one.was, one.is) {
		set.changedConfig[m.Key()] = true
	}
	set.out.Objects = append(set.out.Objects, one.is)
	set.out.Results = append(set.out.Results, one.result)
	if one.op != nil {
		set.txn.Ops = append(set.txn.Ops, one.op)
	}
	return nil
}

// An objectPlan is what a manifest makes of one object.
type objectPlan struct {
	was, is   object.Object // values in clear; was is nil for a new one
	op        *logv1.Op     // nil if there is nothing to write
	result    Result
	conflicts []*manifest.Error // what others have set since, and is overwritten
}

// planObject decides about one object of a manifest, whatever others have set.
func (s *Store) planObject(set *applySet, m *manifest.Manifest) (*objectPlan, error) {
	key := m.Key()
	row, exists := s.state().Get(key)
	system, err := planSystemClass(key)
	if err != nil || system != nil && !set.Create {
		return system, err
	}
	if (exists || system != nil) && set.Create {
		return nil, errorf(AlreadyExists, "change it with \"skein apply\", or delete it first",
			"%s %q exists already%s; nothing was changed", m.Kind.Singular, key.Name, inNamespace(key.Namespace))
	}
	if err := s.checkNamespace(key.Namespace, set.manifests); err != nil {
		return nil, err
	}
	out := &objectPlan{}
	action, claimed := manifest.Created, false
	var warnings []string
	if exists {
		if warnings, err = s.yield(m, row); err != nil {
			return nil, err
		}
		action, claimed, err = s.updated(set.by, m, row, out)
	} else {
		row = nil
		if out.is, err = m.Create(s.cfg.UID(), s.cfg.Now()); err == nil {
			err = s.setLimits(out.is, set.manifests)
		}
	}
	if err != nil {
		return nil, err
	}
	out.result = Result{Key: key, Action: action, Generation: out.is.GetGeneration(), Settles: settles(key.Kind), Warnings: warnings}
	if row != nil {
		out.result.Version = row.Version
	}
	if action != manifest.Unchanged || claimed {
		if err := checkSize(out.is, row); err != nil {
			return nil, err
		}
		if err := s.checkStated(out.is, row); err != nil {
			return nil, err
		}
		out.op, err = s.admit(set.by, out.is, nil, row, set.given)
	}
	return out, err
}

// updated finds out what a manifest makes of an object that is there. It has claimed
// something if it says what somebody set beside the manifests: the object stays as
// it is, and the next manifest may change that.
func (s *Store) updated(by Writer, m *manifest.Manifest, row *state.Row, out *objectPlan) (action string, claimed bool, err error) {
	open, err := s.Unsealed(row)
	if err != nil {
		return "", false, err
	}
	if out.was, err = object.DecodeAny(open); err != nil {
		return "", false, err
	}
	object.Default(out.was)
	if out.is, action, err = m.Update(open); err != nil {
		return action, false, err
	}
	if out.conflicts, err = m.Conflicts(out.is, out.was, s.cfg.Now()); err != nil {
		return "", false, err
	}
	claimed, err = m.Confirm(out.is, s.manager(by, true))
	return action, claimed, err
}

// prune adds the deletion of what earlier manifests made, which the selector finds
// and this set does not name, in the namespaces that it names. A namespace is
// never among it: all that is in it would go too.
func (s *Store) prune(set *applySet) error {
	if set.Prune == nil {
		return nil
	}
	for _, kind := range object.Kinds() {
		if !kind.Manifest || !kind.Namespaced {
			continue
		}
		if err := s.eachPruned(set, kind.Name, func(row *state.Row, obj object.Object) error { return s.pruneOne(set, row, obj) }); err != nil {
			return err
		}
	}
	return nil
}

// freePruned lets the Services of a set have the ports of those that it deletes.
func (s *Store) freePruned(set *applySet) error {
	if set.Prune == nil || !slices.ContainsFunc(set.manifests, func(m manifest.Manifest) bool { return m.Kind.Name == object.KindService }) {
		return nil
	}
	s.serviceIPs.leaving = nil
	return s.eachPruned(set, object.KindService, func(row *state.Row, _ object.Object) error {
		s.serviceIPs.leaving = append(s.serviceIPs.leaving, ownerOf(row.Key))
		return nil
	})
}

// eachPruned calls f for all of a kind that a set deletes.
func (s *Store) eachPruned(set *applySet, kind string, f func(*state.Row, object.Object) error) error {
	named, spaces := make(map[state.Key]bool), make(map[string]bool)
	for i := range set.manifests {
		key := set.manifests[i].Key()
		named[key] = true
		if key.Namespace != "" {
			spaces[key.Namespace] = true
		}
	}
	for _, ns := range slices.Sorted(maps.Keys(spaces)) {
		for _, row := range s.state().List(kind, ns, "") {
			if named[row.Key] || !set.Prune(object.Labels(row)) {
				continue
			}
			obj, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			if !manifest.Prunable(obj, set.Prune) {
				continue
			}
			if err := f(row, obj); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) pruneOne(set *applySet, row *state.Row, obj object.Object) error {
	txn, err := s.deletion(row, -1)
	if err != nil {
		return err
	}
	set.txn.Ops = append(set.txn.Ops, txn.GetOps()...)
	result := Result{Key: row.Key, Action: Pruned, Version: row.Version, Settles: true}
	if set.Diff {
		if result.Diff, err = printer.Diff(obj, nil); err != nil {
			return err
		}
	}
	set.out.Results = append(set.out.Results, result)
	return nil
}
