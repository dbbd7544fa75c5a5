package store

import (
	"context"
	"maps"
	"slices"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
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
	// Remove deletes these objects too, if they exist.
	Remove []state.Key
	// Copy makes a dry run apply the rules for copies to a project that may not be one yet.
	Copy PlannedCopy
}

// Applied is the result of applying a set of manifests.
type Applied struct {
	Results []Result
	Objects []object.Object // resulting objects, with Secret values unencrypted
	Skipped int             // number of manifests skipped because the cluster generates their objects
}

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
	followers, err := s.followers(set)
	return &Applied{Results: append(set.results(), followers...), Objects: set.out.Objects, Skipped: skipped}, err
}

func (s *Store) newApplySet(by Writer, manifests []manifest.Manifest, opt ApplyOptions) (set *changeSet, skipped int, err error) {
	set = newChangeSet(by, Options{DryRun: opt.DryRun || opt.Diff})
	if set.manifests, err = s.withSystemNamespaces(manifests); err != nil {
		return nil, 0, err
	}
	set.apply = opt
	set.given = s.withUpdatedNamespaces(set.manifests)
	var merges []Change
	for i := range set.manifests {
		if _, exists := s.state().Get(set.manifests[i].Key()); !exists && set.manifests[i].IsOwnedPod() {
			skipped++
		} else {
			merges = append(merges, s.mergeChange(&set.manifests[i]))
		}
	}
	set.changes = func() ([]Change, error) {
		if set.allowed == nil {
			set.given = s.withUpdatedNamespaces(set.manifests)
		}
		pruned, err := s.pruneChanges(set)
		return slices.Concat(merges, grantChanges(set), pruned, s.removeChanges(set)), err
	}
	return set, skipped, nil
}

// contains reports whether the set has a manifest for key.
func (set *changeSet) contains(key state.Key) bool {
	return slices.ContainsFunc(set.manifests, func(m manifest.Manifest) bool { return m.Key() == key })
}

// mergeChange returns the change that applies a manifest.
func (s *Store) mergeChange(m *manifest.Manifest) Change {
	return Change{Key: m.Key(), draft: func(ctx context.Context, w *write) error {
		key := w.Key
		exists := w.before != nil
		create := w.batch.apply.Create
		if err := checkCompare(w.by, key, exists); err != nil {
			return err
		}
		switch system := isSystemClass(key); {
		case exists && !create && marksProjectOnly(w.by, m, w.before):
			return markProject(w, m)
		case create && (system || exists && !IsUnusedNamespace(w.before)):
			return errorf(AlreadyExists, `update it with "skein apply", or delete it first`,
				"%s %q already exists%s%s", m.Kind.Singular, key.Name, inNamespace(key.Namespace), nothingChanged)
		case system: // validation ensures that the manifest matches the built-in class
			class, err := object.DecodeAny(systemClasses(key.Name)[0])
			w.old = class
			w.next = class
			return err
		case m.Generated && !create:
			return m.Reject("metadata.generateName", `set metadata.name, or use "skein create -f"`, "cannot be applied, because each apply would create another object")
		}
		if err := s.checkNamespace(key.Namespace, w.batch.manifests); err != nil {
			return err
		}
		w.manifest = m
		if err := w.rules.merge(ctx, w); err != nil {
			return err
		}
		if dropRequiredPaths(w.next, m) {
			w.setNext(w.next, manifest.Configured)
		}
		grant(w)
		return nil
	}}
}

// applyDefinitions makes the changed definitions of a set available to its custom objects. A few
// definitions can fill a transaction, so it stores each on its own once the whole set is admitted.
func (s *Store) applyDefinitions(ctx context.Context, set *changeSet) (err error) {
	var changed []Change
	var rejected rejections
	set.definitions = map[string]*crd.Definition{}
	for i := range set.manifests {
		if set.manifests[i].Kind.Name != object.KindCustomResourceDefinition {
			continue
		}
		w := s.prepare(ctx, set, s.mergeChange(&set.manifests[i]))
		if w.err == nil && w.dirty {
			changed = append(changed, w.Change)
			set.definitions[w.Key.Name], w.err = crd.Pending(w.next.(*apiextensionsv1.CustomResourceDefinition))
		}
		if !rejected.add(w.Key, w.err) {
			return w.err
		}
	}
	if err := rejected.err(); err != nil || len(changed) == 0 || set.DryRun {
		return err
	}
	set.trial = true
	if err := s.run(ctx, set); err != nil {
		return err
	}
	set.trial = false
	for _, c := range changed {
		one := newChangeSet(set.by, set.Options, c)
		one.apply = set.apply
		one.reviewed = set.reviewed
		if err := s.run(ctx, one); err != nil {
			return err
		}
		stored := one.writes[0]
		stored.dirty = false
		stored.committed = true
		set.reviewed[c.Key] = stored
	}
	return nil
}

// pruneChanges returns deletions for the objects that earlier manifests created, that match the
// selector and that the set omits. It looks only in the set's namespaces. Namespaces are never
// pruned, because that would delete their contents.
func (s *Store) pruneChanges(set *changeSet) (out []Change, err error) {
	if set.apply.Prune == nil {
		return nil, nil
	}
	named := make(map[state.Key]bool)
	namespaces := make(map[string]bool)
	for i := range set.manifests {
		key := set.manifests[i].Key()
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
				if named[row.Key] || !set.apply.Prune(object.Labels(row)) {
					continue
				}
				obj, err := object.DecodeAny(row)
				if err != nil {
					return nil, err
				}
				if manifest.Prunable(obj, set.apply.Prune) {
					out = append(out, pruneChange(row))
				}
			}
		}
	}
	return out, nil
}

// removeChanges returns the deletions that ApplyOptions.Remove requests.
func (s *Store) removeChanges(set *changeSet) (out []Change) {
	for _, key := range set.apply.Remove {
		if row, exists := s.state().Get(key); exists && !set.contains(key) {
			out = append(out, pruneChange(row))
		}
	}
	return out
}

func pruneChange(row *state.Row) Change {
	opt := &DeleteOptions{UID: row.UID, Propagation: metav1.DeletePropagationBackground}
	return Change{Key: row.Key, Delete: opt, draft: func(_ context.Context, w *write) error {
		w.result.Action = Pruned
		return w.by.can(authz.OnKey("delete", w.Key))
	}}
}
