package store

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/consensus/state"
)

// warnAPIAccess warns, once per apply set, that Pods cannot reach the Kubernetes API. A workload
// whose ServiceAccount has a role binding most likely needs the API.
func (s *Store) warnAPIAccess(set *applySet, i int) ([]string, error) {
	binds := func(obj object.Object) bool { return len(bindingSubjects(obj)) > 0 }
	if !binds(set.out.Objects[i]) || set.out.Results[i].Action == manifest.Unchanged || slices.IndexFunc(set.out.Objects, binds) != i {
		return nil, nil
	}
	bound := make(map[state.Key]bool)
	for _, obj := range set.out.Objects {
		for _, subject := range bindingSubjects(obj) {
			if subject.Kind == rbacv1.ServiceAccountKind {
				bound[state.Key{Kind: object.KindServiceAccount, Namespace: subject.Namespace, Name: subject.Name}] = true
			}
		}
	}
	var workloads []string
	for _, obj := range set.out.Objects {
		template, hasTemplate := object.PodTemplateOf(obj)
		if hasTemplate && bound[state.Key{Kind: object.KindServiceAccount, Namespace: obj.GetNamespace(), Name: core.AccountOf(template.Spec)}] && !tokenDisabled(template.Spec) {
			workloads = append(workloads, singular(object.KeyOf(obj))+"/"+obj.GetName())
		}
	}
	out := "role bindings are stored but have no effect yet: Pods cannot reach the Kubernetes API"
	if len(workloads) > 0 {
		out += fmt.Sprintf("; %s may fail without access to the API", joinFew(workloads))
	}
	return []string{out}, nil
}

// tokenDisabled reports whether a Pod opts out of its ServiceAccount token.
func tokenDisabled(spec *corev1.PodSpec) bool {
	return spec.AutomountServiceAccountToken != nil && !*spec.AutomountServiceAccountToken
}

// bindingSubjects returns the subjects of a RoleBinding or ClusterRoleBinding.
func bindingSubjects(obj object.Object) []rbacv1.Subject {
	switch b := obj.(type) {
	case *rbacv1.RoleBinding:
		return rbac.SubjectsOf(b)
	case *rbacv1.ClusterRoleBinding:
		return b.Subjects
	}
	return nil
}
