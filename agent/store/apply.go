package store

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// ApplyOptions controls how manifests are applied. The zero value creates or updates objects.
type ApplyOptions struct {
	Create bool // fail if an object already exists
	Force  bool // overwrite fields that other commands have set
	DryRun bool // do not commit
	Diff   bool // like DryRun, and report differences and conflicts
	Allow  bool // grant namespaces the host access that their Pods request
	// Prune, if not nil, deletes objects that earlier manifests created and that these manifests
	// omit. Only objects whose labels it returns true for are deleted.
	Prune func(labels map[string]string) bool
}

// Applied is the result of applying a set of manifests.
type Applied struct {
	Results []Result
	Objects []object.Object // resulting objects, with Secret values unencrypted
	Skipped int             // number of manifests skipped because the cluster generates their objects
}

// An applySet holds the objects of one apply request, which are changed atomically.
type applySet struct {
	ApplyOptions
	by        Writer
	manifests []manifest.Manifest
	untyped   map[state.Key]*untypedWrite
	reviews   *reviews

	allowed map[string][]violation // newly granted privileges, by namespace
	given   []manifest.Manifest    // the manifests, plus the namespaces with new privileges

	// The remaining fields are recomputed each time the transaction is rebuilt.
	txn           *logv1.Txn
	out           *Applied
	conflicts     []*manifest.Error  // fields that other writers have set and that would be overwritten
	changedConfig map[state.Key]bool // ConfigMaps and Secrets whose contents change
	resolver      *sites.Resolver    // created for the first Ingress
	// edited is the previous state if the set is a change to one object that does not come from a
	// manifest. Otherwise it is nil.
	edited object.Object
}

// Create atomically creates new objects.
func (s *Store) Create(ctx context.Context, by Writer, manifests []manifest.Manifest) (*Applied, error) {
	return s.Apply(ctx, by, manifests, ApplyOptions{Create: true})
}

// Apply atomically creates or updates objects to match the manifests.
func (s *Store) Apply(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions) (*Applied, error) {
	if slices.ContainsFunc(manifests, func(m manifest.Manifest) bool { return m.Untyped() }) {
		return s.applyUntyped(ctx, by, manifests, opt)
	}
	return s.applyPrepared(ctx, by, manifests, opt, nil)
}

// applyPrepared applies manifests in one transaction. untyped has an entry for each untyped one.
func (s *Store) applyPrepared(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions, untyped map[state.Key]*untypedWrite) (*Applied, error) {
	opt.DryRun = opt.DryRun || opt.Diff
	set := &applySet{ApplyOptions: opt, untyped: untyped, by: by, manifests: manifests, given: manifests, reviews: newReviews(by, opt.DryRun, manifests)}
	services := slices.ContainsFunc(manifests, func(m manifest.Manifest) bool { return allocates(m.Kind.Name) })
	index, err := s.commitReviewed(ctx, set.reviews, services, func() (*logv1.Txn, error) {
		var err error
		if set.manifests, err = s.withSystemNamespaces(manifests); err != nil {
			return nil, err
		}
		if services {
			s.serviceIPs.applied, s.serviceIPs.routerYields = poolsIn(manifests), movesRouter(manifests)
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
	affected, err := s.affectedDeployments(set.changedConfig, set.contains)
	set.out.Results = append(set.out.Results, affected...)
	return set.out, err
}

// contains reports whether the set has a manifest for key.
func (a *applySet) contains(key state.Key) bool {
	return slices.ContainsFunc(a.manifests, func(m manifest.Manifest) bool { return m.Key() == key })
}

// planApply builds the transaction, results and warnings for a set, or returns the reasons to
// reject it.
func (s *Store) planApply(set *applySet) error {
	set.txn, set.out, set.conflicts, set.changedConfig = &logv1.Txn{}, &Applied{}, nil, map[state.Key]bool{}
	set.resolver = nil
	if err := s.freePruned(set); err != nil {
		return err
	}
	rejected := rejections{}
	for i := range set.manifests {
		m := &set.manifests[i]
		if _, exists := s.state().Get(m.Key()); !exists && m.IsOwnedPod() {
			set.out.Skipped++
			continue
		}
		if err := s.planNext(set, m); !errors.Is(err, errNotReviewed) && !rejected.add(m.Key(), err) {
			return err
		}
	}
	if set.reviews.waiting() {
		return errNotReviewed
	}
	if retry, err := s.allow(set, rejected.violations); retry || err != nil {
		if err != nil {
			return err
		}
		return s.planApply(set)
	}
	if err := rejected.err(); err != nil {
		return err
	}
	if err := s.warn(set); err != nil {
		return err
	}
	if len(set.conflicts) > 0 {
		err := manifest.Join(set.conflicts)
		return withField(set.conflicts[0].Path, errorf(Refused, err.Hint, "%s; nothing was changed", err))
	}
	if err := s.writeAllowed(set); err != nil {
		return err
	}
	if err := s.prune(set); err != nil || !set.reviews.waiting() {
		return err
	}
	return errNotReviewed
}

// planNext plans one manifest and adds the result to the set.
func (s *Store) planNext(set *applySet, m *manifest.Manifest) error {
	plan, err := s.planObject(set, m)
	if err != nil {
		return err
	}
	if set.Diff {
		if plan.result.Diff, err = printer.Diff(plan.old, plan.next); err != nil {
			return err
		}
		for _, e := range plan.conflicts {
			plan.result.Conflicts = append(plan.result.Conflicts, e.Error())
		}
	} else if !set.Force {
		set.conflicts = append(set.conflicts, plan.conflicts...)
	}
	if !object.SameContent(plan.old, plan.next) {
		set.changedConfig[m.Key()] = true
	}
	set.out.Objects = append(set.out.Objects, plan.next)
	set.out.Results = append(set.out.Results, plan.result)
	if plan.op != nil {
		set.txn.Ops = append(set.txn.Ops, plan.op)
	}
	return nil
}

// An objectPlan is the effect of a manifest on one object.
type objectPlan struct {
	old, next object.Object // Secret values unencrypted; old is nil for a new object
	op        *logv1.Op     // nil if there is nothing to write
	result    Result
	conflicts []*manifest.Error // fields that other writers have set and that would be overwritten
}

// planObject plans the change to one object. It records conflicts but does not fail on them.
func (s *Store) planObject(set *applySet, m *manifest.Manifest) (*objectPlan, error) {
	if m.Untyped() {
		return s.planUntyped(set, m)
	}
	key := m.Key()
	row, exists := s.state().Get(key)
	if err := checkCompare(set.by, key, exists); err != nil {
		return nil, err
	}
	if exists && !set.Create && marksProjectOnly(set.by, m, row) {
		return s.planProjectMarker(set.by, m, row)
	}
	system, err := planSystemClass(key)
	if err != nil || system != nil && !set.Create {
		return system, err
	}
	unused := exists && IsUnusedNamespace(row)
	if (exists && !unused || system != nil) && set.Create {
		return nil, errorf(AlreadyExists, `update it with "skein apply", or delete it first`,
			"%s %q already exists%s; nothing was changed", m.Kind.Singular, key.Name, inNamespace(key.Namespace))
	}
	if m.Generated && !set.Create {
		return nil, m.Reject("metadata.generateName", `set metadata.name, or use "skein create -f"`, "cannot be applied, because each apply would create another object")
	}
	if err := s.checkNamespace(key.Namespace, set.manifests); err != nil {
		return nil, err
	}
	out := &objectPlan{}
	out.result = Result{Key: key, Action: manifest.Created, Settles: settles(key.Kind)}
	if exists {
		if out.result.Warnings, err = s.deferToAutoscaler(m, row); err != nil {
			return nil, err
		}
		err = s.planUpdate(m, row, out)
	} else {
		row = nil
		out.next, err = m.Create(s.cfg.UID(), s.cfg.Now())
	}
	if err != nil {
		return nil, err
	}
	if set.reviews != nil && out.result.Action != manifest.Unchanged {
		if err := checkApply(set.by, key, exists); err != nil {
			return nil, err
		}
		if out.next, err = s.reviewChange(set.reviews, row, out.old, out.next, &out.result); err != nil {
			return nil, err
		}
	}
	claimed := false
	if exists {
		if claimed, err = s.claimFields(set.by, m, out); err != nil {
			return nil, err
		}
	}
	if unused {
		out.result.Action = manifest.Created
	}
	out.result.Generation = out.next.GetGeneration()
	if row != nil {
		out.result.Version = row.Version
	}
	if out.result.Action != manifest.Unchanged || claimed {
		if err := checkApply(set.by, key, exists); err != nil {
			return nil, err
		}
		out.op, err = s.planWrite(&write{by: set.by, before: row, old: out.old, next: out.next, set: set.given, batch: set, manifest: m})
	}
	return out, err
}

// planUpdate applies m to an existing object.
func (s *Store) planUpdate(m *manifest.Manifest, row *state.Row, out *objectPlan) error {
	unsealed, err := s.Unsealed(row)
	if err != nil {
		return err
	}
	if out.old, err = object.DecodeAny(unsealed); err != nil {
		return err
	}
	object.Default(out.old)
	out.next, out.result.Action, err = m.Update(unsealed)
	return err
}

// claimFields records the conflicts of an update. claimed is true if the manifest took over fields
// that another command had set to the same values. The values do not change in that case, but the
// next manifest can change them without a conflict.
func (s *Store) claimFields(by Writer, m *manifest.Manifest, out *objectPlan) (claimed bool, err error) {
	if out.conflicts, err = m.Conflicts(out.next, out.old, s.manager(by, true)); err != nil {
		return false, err
	}
	claimed, err = m.Confirm(out.next, s.manager(by, true))
	wakeForRollout(out.old, out.next)
	return claimed, err
}

// prune adds deletions for objects that earlier manifests created, that match the selector and that
// the set omits. It looks only in the set's namespaces. Namespaces are never pruned, because that
// would delete their contents.
func (s *Store) prune(set *applySet) error {
	if set.Prune == nil {
		return nil
	}
	for _, kind := range s.prunableKinds() {
		if !kind.Manifest || !kind.Namespaced {
			continue
		}
		if err := s.eachPruned(set, kind.Name, func(row *state.Row, obj object.Object) error { return s.pruneOne(set, row, obj) }); err != nil {
			return err
		}
	}
	return nil
}

// freePruned makes the ports of pruned Services available to the Services in the set.
func (s *Store) freePruned(set *applySet) error {
	if set.Prune == nil || !slices.ContainsFunc(set.manifests, func(m manifest.Manifest) bool { return m.Kind.Name == object.KindService }) {
		return nil
	}
	s.serviceIPs.leaving = nil
	return s.eachPruned(set, object.KindService, func(row *state.Row, _ object.Object) error {
		s.serviceIPs.leaving = append(s.serviceIPs.leaving, ownerName(row.Key))
		return nil
	})
}

// eachPruned calls f for each object of the kind that the set prunes.
func (s *Store) eachPruned(set *applySet, kind string, f func(*state.Row, object.Object) error) error {
	named, namespaces := make(map[state.Key]bool), make(map[string]bool)
	for i := range set.manifests {
		key := set.manifests[i].Key()
		named[key] = true
		if key.Namespace != "" {
			namespaces[key.Namespace] = true
		}
	}
	for _, ns := range slices.Sorted(maps.Keys(namespaces)) {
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
	if err := set.by.can(authz.OnKey("delete", row.Key)); err != nil {
		return err
	}
	if set.reviews != nil {
		old, err := s.decodeDeleted(row)
		if err != nil {
			return err
		}
		// planApply stops once it has collected all pending reviews.
		if _, err := s.reviewed(set.reviews, row.Key, row.Version, old, nil); err != nil && !errors.Is(err, errNotReviewed) {
			return err
		}
	}
	txn, err := s.deleteTxn(row, -1)
	if err != nil {
		return err
	}
	set.txn.Ops = append(set.txn.Ops, txn.GetOps()...)
	result := Result{Key: row.Key, Action: Pruned, Object: obj, Version: row.Version, Settles: true}
	if set.Diff {
		if result.Diff, err = printer.Diff(obj, nil); err != nil {
			return err
		}
	}
	set.out.Results = append(set.out.Results, result)
	return nil
}
