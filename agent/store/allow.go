package store

import (
	"context"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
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
func (s *Store) allow(set *request.Set, violations []reject.Violation) (bool, error) {
	permitted := set.Apply.Allow && set.By.Check(request.ChangePodPolicy("")) == nil
	if !permitted || len(violations) == 0 || len(set.Allowed) > 0 {
		return false, nil
	}
	kind, _ := object.KindNamed(object.KindNamespace)
	set.Allowed = make(map[string][]reject.Violation)
	for _, l := range violations {
		set.Allowed[l.Key.Namespace] = append(set.Allowed[l.Key.Namespace], l)
	}
	for name, violations := range set.Allowed {
		ns := &corev1.Namespace{}
		if row, ok := s.state().Get(state.Key{Kind: object.KindNamespace, Name: name}); ok {
			var err error
			if ns, err = object.Decode[corev1.Namespace](row); err != nil {
				return false, err
			}
		}
		for i := range set.Given {
			if given, ok := set.Given[i].Object.(*corev1.Namespace); ok && given.Name == name {
				ns = given
			}
		}
		ns = reject.WithPrivileges(ns, violations)
		ns.Name = name
		delete(set.Reviewed, object.KeyOf(ns))
		set.Given = append(set.Given, manifest.Manifest{Kind: kind, Object: ns})
	}
	return true, nil
}

// grantChanges returns the changes for the namespaces that get new privileges and have no manifest.
func grantChanges(set *request.Set) (out []Change) {
	for _, name := range slices.Sorted(maps.Keys(set.Allowed)) {
		key := state.Key{Kind: object.KindNamespace, Name: name}
		if set.Contains(key) {
			continue
		}
		out = append(out, Change{Key: key, MustExist: true, Draft: func(_ context.Context, w *request.Write) error {
			w.Next = w.Old
			grant(w)
			return request.CheckApply(w.By, key, true)
		}})
	}
	return out
}

// grant adds the newly granted privileges to the desired object, if it is a namespace.
func grant(w *request.Write) {
	ns, ok := w.Next.(*corev1.Namespace)
	if !ok || len(w.Set.Allowed[ns.Name]) == 0 {
		return
	}
	granted := w.Set.Allowed[ns.Name]
	action := manifest.Configured
	if w.Before == nil {
		action = manifest.Created
	}
	w.SetNext(reject.WithPrivileges(ns, granted), action)
	w.Result.Warnings = append(w.Result.Warnings, "namespace/"+ns.Name+": Pods in this namespace are now allowed to use: "+strings.Join(privilegeNames(granted), ", "))
}

func privilegeNames(violations []reject.Violation) []string {
	var out []string
	for _, l := range violations {
		out = append(out, l.Description())
	}
	slices.Sort(out)
	return slices.Compact(out)
}
