package rbac

import (
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ClusterRoleBindingKind describes ClusterRoleBindings.
func ClusterRoleBindingKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ClusterRoleBinding", APIVersion: version, Manifest: true, FreeName: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  bindingRules,
	}, kind.Parts[rbacv1.ClusterRoleBinding]{
		Columns: []kind.ColumnOf[rbacv1.ClusterRoleBinding]{
			kind.NameColumn[rbacv1.ClusterRoleBinding](),
			{Name: "Role", Cell: func(b *rbacv1.ClusterRoleBinding, _ *kind.TableOptions) string { return roleText(b.RoleRef) }},
			kind.AgeColumn[rbacv1.ClusterRoleBinding](),
			{Name: "Subjects", Wide: true, SkeinOnly: true, Cell: func(b *rbacv1.ClusterRoleBinding, _ *kind.TableOptions) string { return SubjectsText(b.Subjects) }},
			{Name: "Users", Wide: true, Kubernetes: func(b *rbacv1.ClusterRoleBinding, _ *kind.TableOptions) string {
				return subjectNames(b.Subjects, rbacv1.UserKind)
			}},
			{Name: "Groups", Wide: true, Kubernetes: func(b *rbacv1.ClusterRoleBinding, _ *kind.TableOptions) string {
				return subjectNames(b.Subjects, rbacv1.GroupKind)
			}},
			{Name: "ServiceAccounts", Wide: true, Kubernetes: func(b *rbacv1.ClusterRoleBinding, _ *kind.TableOptions) string {
				return subjectNames(b.Subjects, rbacv1.ServiceAccountKind)
			}},
		},
		Default: func(b *rbacv1.ClusterRoleBinding) { defaultBinding(&b.RoleRef, b.Subjects) },
		Validate: func(p *schema.Problems, b *rbacv1.ClusterRoleBinding) {
			validateBinding(p, b.RoleRef, b.Subjects, "ClusterRole")
			for i, s := range b.Subjects {
				if s.Kind == rbacv1.ServiceAccountKind && s.Namespace == "" {
					p.Hint(schema.Indexed("subjects", i)+".namespace", "set it to the ServiceAccount's namespace", "is required")
				}
			}
		},
		Immutable: func(next, old *rbacv1.ClusterRoleBinding, p *schema.Problems) {
			immutableRole(p, next.RoleRef, old.RoleRef)
		},
	})
}
