package rbac

import (
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// RoleBindingKind describes RoleBindings.
func RoleBindingKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "RoleBinding", APIVersion: version, Namespaced: true, Manifest: true, FreeName: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  bindingRules,
	}, kind.Parts[rbacv1.RoleBinding]{
		Columns: []kind.ColumnOf[rbacv1.RoleBinding]{
			kind.NameColumn[rbacv1.RoleBinding](),
			{Name: "Role", Cell: func(b *rbacv1.RoleBinding, _ *kind.TableOptions) string { return roleText(b.RoleRef) }},
			kind.AgeColumn[rbacv1.RoleBinding](),
			{Name: "Subjects", Wide: true, SkeinOnly: true, Cell: func(b *rbacv1.RoleBinding, _ *kind.TableOptions) string { return SubjectsText(SubjectsOf(b)) }},
			{Name: "Users", Wide: true, Kubernetes: func(b *rbacv1.RoleBinding, _ *kind.TableOptions) string {
				return subjectNames(b.Subjects, rbacv1.UserKind)
			}},
			{Name: "Groups", Wide: true, Kubernetes: func(b *rbacv1.RoleBinding, _ *kind.TableOptions) string {
				return subjectNames(b.Subjects, rbacv1.GroupKind)
			}},
			{Name: "ServiceAccounts", Wide: true, Kubernetes: func(b *rbacv1.RoleBinding, _ *kind.TableOptions) string {
				return subjectNames(b.Subjects, rbacv1.ServiceAccountKind)
			}},
		},
		Default: func(b *rbacv1.RoleBinding) { defaultBinding(&b.RoleRef, b.Subjects) },
		Validate: func(p *schema.Problems, b *rbacv1.RoleBinding) {
			validateBinding(p, b.RoleRef, b.Subjects, "Role", "ClusterRole")
		},
		Immutable: func(next, old *rbacv1.RoleBinding, p *schema.Problems) { immutableRole(p, next.RoleRef, old.RoleRef) },
	})
}

var bindingRules = []schema.Rule{schema.Accept(
	"roleRef.apiGroup", "roleRef.kind", "roleRef.name", "subjects.kind", "subjects.apiGroup", "subjects.name", "subjects.namespace",
)}

// defaultBinding sets the API groups that a manifest may omit.
func defaultBinding(role *rbacv1.RoleRef, subjects []rbacv1.Subject) {
	if role.APIGroup == "" {
		role.APIGroup = group
	}
	for i := range subjects {
		if s := &subjects[i]; s.APIGroup == "" && s.Kind != rbacv1.ServiceAccountKind {
			s.APIGroup = group
		}
	}
}

func validateBinding(p *schema.Problems, role rbacv1.RoleRef, subjects []rbacv1.Subject, roles ...string) {
	p.OneOf("roleRef.apiGroup", role.APIGroup, group)
	p.OneOf("roleRef.kind", role.Kind, roles...)
	if role.Name == "" {
		p.Add("roleRef.name", "is required")
	}
	for i, s := range subjects {
		at := schema.Indexed("subjects", i)
		p.OneOf(at+".kind", s.Kind, rbacv1.ServiceAccountKind, rbacv1.UserKind, rbacv1.GroupKind)
		if s.Name == "" {
			p.Add(at+".name", "is required")
		}
		switch {
		case s.Kind != rbacv1.ServiceAccountKind:
			p.OneOf(at+".apiGroup", s.APIGroup, group)
		case s.APIGroup != "":
			p.Hint(at+".apiGroup", "remove it", "%q: must be empty for a ServiceAccount", schema.Clip(s.APIGroup))
		}
	}
}

// SubjectsOf returns a RoleBinding's subjects. A ServiceAccount without a namespace gets the
// binding's namespace.
func SubjectsOf(b *rbacv1.RoleBinding) []rbacv1.Subject {
	out := slices.Clone(b.Subjects)
	for i := range out {
		if s := &out[i]; s.Kind == rbacv1.ServiceAccountKind && s.Namespace == "" {
			s.Namespace = b.Namespace
		}
	}
	return out
}

func immutableRole(p *schema.Problems, next, old rbacv1.RoleRef) {
	if next != old {
		p.Hint("roleRef", "delete the binding and apply it again", "cannot be changed from %s", roleText(old))
	}
}

func roleText(r rbacv1.RoleRef) string { return r.Kind + "/" + r.Name }

// SubjectsText lists subjects with their kinds.
func SubjectsText(subjects []rbacv1.Subject) string {
	out := make([]string, 0, len(subjects))
	for _, s := range subjects {
		name := s.Name
		if s.Namespace != "" {
			name = s.Namespace + "/" + name
		}
		out = append(out, s.Kind+" "+name)
	}
	return kind.OrNone(strings.Join(out, ", "))
}

// subjectNames lists the subjects of one kind.
func subjectNames(subjects []rbacv1.Subject, subjectKind string) string {
	var out []string
	for _, s := range subjects {
		switch {
		case s.Kind != subjectKind:
		case s.Kind == rbacv1.ServiceAccountKind:
			out = append(out, s.Namespace+"/"+s.Name)
		default:
			out = append(out, s.Name)
		}
	}
	return strings.Join(out, ", ")
}
