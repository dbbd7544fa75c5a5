package store

import (
	"cmp"
	"context"
	"maps"
	"slices"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Apply atomically creates or updates objects to match the manifests. Only
// CustomResourceDefinitions are stored separately; see applyDefinitions.
func (s *Store) Apply(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions) (*Applied, error) {
	set, skipped, err := s.newApplySet(by, manifests, opt)
	if err != nil {
		return nil, err
	}
	if err := s.applyDefinitions(ctx, set); err != nil {
		return nil, err
	}
	if err := s.run(ctx, set); err != nil {
		return nil, err
	}
	followers, err := s.workloads.Followers(set)
	return &Applied{Results: append(set.Results(), followers...), Objects: set.Out.Objects, Skipped: skipped}, err
}

func (s *Store) newApplySet(by Writer, manifests []manifest.Manifest, opt ApplyOptions) (set *request.Set, skipped int, err error) {
	set = request.NewSet(by, Options{DryRun: opt.DryRun || opt.Diff})
	if set.Manifests, err = s.withSystemNamespaces(manifests); err != nil {
		return nil, 0, err
	}
	set.Apply = opt
	set.Given = s.withUpdatedNamespaces(set.Manifests)
	var merges []Change
	for i := range set.Manifests {
		if _, exists := s.state().Get(set.Manifests[i].Key()); !exists && set.Manifests[i].IsOwnedPod() {
			skipped++
		} else {
			merges = append(merges, s.mergeChange(&set.Manifests[i]))
		}
	}
	set.Changes = func() ([]Change, error) {
		if set.Allowed == nil {
			set.Given = s.withUpdatedNamespaces(set.Manifests)
		}
		pruned, err := s.pruneChanges(set)
		return slices.Concat(merges, grantChanges(set), pruned, s.removeChanges(set)), err
	}
	return set, skipped, nil
}

// mergeChange returns the change that applies a manifest.
func (s *Store) mergeChange(m *manifest.Manifest) Change {
	return Change{Key: m.Key(), Draft: func(ctx context.Context, w *request.Write) error {
		key := w.Key
		exists := w.Before != nil
		create := w.Set.Apply.Create
		if err := checkCompare(w.By, key, exists); err != nil {
			return err
		}
		switch system := lookup.IsSystemClass(key); {
		case exists && !create && marksProjectOnly(w.By, m, w.Before):
			return markProject(w, m)
		case create && (system || exists && !lookup.IsUnusedNamespace(w.Before)):
			return reject.Errorf(AlreadyExists, `update it with "skein apply", or delete it first`,
				"%s %q already exists%s%s", m.Kind.Singular, key.Name, describe.InNamespace(key.Namespace), reject.NothingChanged)
		case system: // validation ensures that the manifest matches the built-in class
			class, err := object.DecodeAny(lookup.SystemClasses(key.Name)[0])
			w.Old = class
			w.Next = class
			return err
		case m.Generated && !create:
			return m.Reject("metadata.generateName", `set metadata.name, or use "skein create -f"`, "cannot be applied, because each apply would create another object")
		}
		if err := lookup.CheckNamespace(s.state(), key.Namespace, w.Set.Manifests); err != nil {
			return err
		}
		w.Manifest = m
		if err := w.Rules.Merge(ctx, w); err != nil {
			return err
		}
		if dropPathLists(w.Next, m) {
			w.SetNext(w.Next, manifest.Configured)
		}
		grant(w)
		return nil
	}}
}

// applyDefinitions makes the changed definitions of a set available to its custom objects. A few
// definitions can fill a transaction, so it stores each on its own once the whole set is admitted.
func (s *Store) applyDefinitions(ctx context.Context, set *request.Set) (err error) {
	var changed []Change
	var rejected reject.List
	set.Definitions = map[string]*crd.Definition{}
	for i := range set.Manifests {
		if set.Manifests[i].Kind.Name != object.KindCustomResourceDefinition {
			continue
		}
		w := s.prepare(ctx, set, s.mergeChange(&set.Manifests[i]))
		if w.Err == nil && w.Dirty {
			changed = append(changed, w.Change)
			set.Definitions[w.Key.Name], w.Err = crd.Pending(w.Next.(*apiextensionsv1.CustomResourceDefinition))
		}
		if !rejected.Add(w.Key, w.Err) {
			return w.Err
		}
	}
	if err := rejected.Err(); err != nil || len(changed) == 0 || set.DryRun {
		return err
	}
	set.Trial = true
	if err := s.run(ctx, set); err != nil {
		return err
	}
	set.Trial = false
	for _, c := range changed {
		one := request.NewSet(set.By, set.Options, c)
		one.Apply = set.Apply
		one.Reviewed = set.Reviewed
		if err := s.run(ctx, one); err != nil {
			return err
		}
		stored := one.Writes[0]
		stored.Dirty = false
		stored.Committed = true
		set.Reviewed[c.Key] = stored
	}
	return nil
}

// pruneChanges returns deletions for the objects that earlier manifests created, that match the
// selector and that the set omits. It looks only in the set's namespaces. Namespaces are never
// pruned, because that would delete their contents.
func (s *Store) pruneChanges(set *request.Set) (out []Change, err error) {
	if set.Apply.Prune == nil {
		return nil, nil
	}
	named := make(map[state.Key]bool)
	namespaces := make(map[string]bool)
	for i := range set.Manifests {
		key := set.Manifests[i].Key()
		named[key] = true
		if key.Namespace != "" {
			namespaces[key.Namespace] = true
		}
	}
	kinds := object.Kinds()
	for _, def := range s.definitions.Current().All() {
		kinds = append(kinds, def.Kind())
	}
	for _, kind := range kinds {
		if !kind.Manifest || !kind.Namespaced {
			continue
		}
		for _, ns := range slices.Sorted(maps.Keys(namespaces)) {
			for _, row := range s.state().List(kind.Name, ns, "") {
				if named[row.Key] || !set.Apply.Prune(object.Labels(row)) {
					continue
				}
				obj, err := object.DecodeAny(row)
				if err != nil {
					return nil, err
				}
				if manifest.Prunable(obj, set.Apply.Prune) {
					out = append(out, pruneChange(row))
				}
			}
		}
	}
	return out, nil
}

// removeChanges returns the deletions that ApplyOptions.Remove requests.
func (s *Store) removeChanges(set *request.Set) (out []Change) {
	for _, key := range set.Apply.Remove {
		if row, exists := s.state().Get(key); exists && !set.Contains(key) {
			out = append(out, pruneChange(row))
		}
	}
	return out
}

func pruneChange(row *state.Row) Change {
	opt := &DeleteOptions{UID: row.UID, Propagation: metav1.DeletePropagationBackground}
	return Change{Key: row.Key, Delete: opt, Draft: func(_ context.Context, w *request.Write) error {
		w.Result.Action = Pruned
		return w.By.Check(authz.OnKey("delete", w.Key))
	}}
}

// Precheck returns the reasons for which the objects would be rejected, or nil if there are none.
// It ignores errors in the manifests' fields, because the manifests may be only partly parsed.
func (s *Store) Precheck(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions) error {
	set, _, err := s.newApplySet(by.From(request.FromPrecheck), manifests, opt)
	if err != nil {
		return err
	}
	found := reject.List{}
	for i := range set.Manifests {
		m := &set.Manifests[i]
		var err error
		if m.Kind.Name == object.KindService || m.Kind.Name == object.KindRouter { // their steps allocate addresses
			_, exists := s.state().Get(m.Key())
			err = cmp.Or(checkCompare(by, m.Key(), exists), lookup.CheckNamespace(s.state(), m.Key().Namespace, set.Manifests))
		} else if !m.Untyped() {
			_, err = s.planWrite(s.prepare(ctx, set, s.mergeChange(m)))
		}
		if !found.Add(m.Key(), err) {
			break
		}
	}
	found.ManifestErrs = nil
	if opt.Allow && by.Check(request.ChangePodPolicy("")) == nil {
		found.Violations = nil
	}
	return found.Err()
}
