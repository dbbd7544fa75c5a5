package store

import (
	"context"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// withUpdatedNamespaces returns a copy of manifests in which each existing Namespace is replaced by
// the result of its update. The result includes the permissions that were granted to the Namespace
// outside its manifest.
func (s *Store) withUpdatedNamespaces(manifests []manifest.Manifest) []manifest.Manifest {
	out := slices.Clone(manifests)
	for i := range out {
		if out[i].Kind.Name != object.KindNamespace {
			continue
		}
		if row, ok := s.state().Get(out[i].Key()); ok {
			if updated, _, err := out[i].Update(row); err == nil { // the merge reports the error
				out[i].Object = updated
			}
		}
	}
	return out
}

// allow grants each namespace the privileges whose absence caused the set's objects to be rejected.
// It does so only if the request sets Allow and the writer may change Pod policies. It reports whether
// the set must be prepared again.
func (s *Store) allow(set *changeSet, violations []violation) (bool, error) {
	permitted := set.apply.Allow && set.by.can(changePodPolicy("")) == nil
	if !permitted || len(violations) == 0 || len(set.allowed) > 0 {
		return false, nil
	}
	kind, _ := object.KindNamed(object.KindNamespace)
	set.allowed = make(map[string][]violation)
	for _, l := range violations {
		set.allowed[l.key.Namespace] = append(set.allowed[l.key.Namespace], l)
	}
	for name, violations := range set.allowed {
		ns := &corev1.Namespace{}
		if row, ok := s.state().Get(state.Key{Kind: object.KindNamespace, Name: name}); ok {
			var err error
			if ns, err = object.Decode[corev1.Namespace](row); err != nil {
				return false, err
			}
		}
		for i := range set.given {
			if given, ok := set.given[i].Object.(*corev1.Namespace); ok && given.Name == name {
				ns = given
			}
		}
		ns = withPrivileges(ns, violations)
		ns.Name = name
		delete(set.reviewed, object.KeyOf(ns))
		set.given = append(set.given, manifest.Manifest{Kind: kind, Object: ns})
	}
	return true, nil
}

// grantChanges returns the changes for the namespaces that get new privileges and have no manifest.
func grantChanges(set *changeSet) (out []Change) {
	for _, name := range slices.Sorted(maps.Keys(set.allowed)) {
		key := state.Key{Kind: object.KindNamespace, Name: name}
		if set.contains(key) {
			continue
		}
		out = append(out, Change{Key: key, MustExist: true, draft: func(_ context.Context, w *write) error {
			w.next = w.old
			grant(w)
			return checkApply(w.by, key, true)
		}})
	}
	return out
}

// grant adds the newly granted privileges to the desired object, if it is a namespace.
func grant(w *write) {
	ns, ok := w.next.(*corev1.Namespace)
	if !ok || len(w.batch.allowed[ns.Name]) == 0 {
		return
	}
	granted := w.batch.allowed[ns.Name]
	action := manifest.Configured
	if w.before == nil {
		action = manifest.Created
	}
	w.setNext(withPrivileges(ns, granted), action)
	w.result.Warnings = append(w.result.Warnings, "namespace/"+ns.Name+": Pods in this namespace are now allowed to use: "+strings.Join(privilegeNames(granted), ", "))
}

func privilegeNames(violations []violation) []string {
	var out []string
	for _, l := range violations {
		out = append(out, l.Description())
	}
	slices.Sort(out)
	return slices.Compact(out)
}
