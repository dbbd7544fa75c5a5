package store

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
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
			if updated, _, err := out[i].Update(row); err == nil { // planObject reports the error
				out[i].Object = updated
			}
		}
	}
	return out
}

// allow grants each namespace the privileges whose absence caused the set's objects to be rejected.
// It does so only if the request sets Allow and the writer may change Pod policies. It reports whether
// the set must be planned again.
func (s *Store) allow(set *applySet, violations []violation) (bool, error) {
	permitted := set.Allow && set.by.can(changePodPolicy("")) == nil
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
		set.given = append(set.given, manifest.Manifest{Kind: kind, Object: ns})
	}
	return true, nil
}

// writeAllowed adds the newly granted namespace privileges to the transaction.
func (s *Store) writeAllowed(set *applySet) error {
	for _, name := range slices.Sorted(maps.Keys(set.allowed)) {
		key := state.Key{Kind: object.KindNamespace, Name: name}
		warning := "Pods in this namespace are now allowed to use: " + strings.Join(privilegeNames(set.allowed[name]), ", ")
		at := slices.IndexFunc(set.txn.GetOps(), func(op *logv1.Op) bool { return op.GetPut() != nil && state.KeyOf(op.GetKey()) == key })
		if at >= 0 { // the manifest also creates or changes the namespace
			op := set.txn.GetOps()[at]
			ns, err := object.Decode[corev1.Namespace](state.RowOf(op.GetPut()))
			if err != nil {
				return err
			}
			next, err := object.Put(withPrivileges(ns, set.allowed[name]), op.GetExpect())
			if err != nil {
				return err
			}
			set.txn.Ops[at] = next
			i := slices.IndexFunc(set.out.Results, func(r Result) bool { return r.Key == key })
			set.out.Results[i].Warnings = append(set.out.Results[i].Warnings, "namespace/"+name+": "+warning)
			continue
		}
		row, ok := s.state().Get(key)
		if !ok {
			return errorf(NoNamespace, `create it with "skein create namespace `+name+"\"", "namespace %q not found%s", name, nothingChanged)
		}
		ns, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			return err
		}
		if err := checkApply(set.by, key, true); err != nil {
			return err
		}
		op, err := s.admit(set.by, withPrivileges(ns, set.allowed[name]), nil, row, nil)
		if err != nil {
			return err
		}
		set.txn.Ops = append(set.txn.Ops, op)
		result := Result{Key: key, Action: manifest.Configured, Version: row.Version, Warnings: []string{"namespace/" + name + ": " + warning}}
		if i := slices.IndexFunc(set.out.Results, func(r Result) bool { return r.Key == key }); i >= 0 {
			set.out.Results[i] = result
		} else {
			set.out.Results = append(set.out.Results, result)
		}
	}
	return nil
}

func privilegeNames(violations []violation) []string {
	var out []string
	for _, l := range violations {
		out = append(out, l.Description())
	}
	slices.Sort(out)
	return slices.Compact(out)
}
