package rbac

import (
	"slices"
	"strconv"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ClusterRoleKind describes ClusterRoles.
func ClusterRoleKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ClusterRole", APIVersion: version, Manifest: true, FreeName: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  slices.Concat(ruleRules, schema.LabelSelectorRules("aggregationRule.clusterRoleSelectors")),
	}, kind.Parts[rbacv1.ClusterRole]{
		Columns: []kind.ColumnOf[rbacv1.ClusterRole]{
			kind.NameColumn[rbacv1.ClusterRole](),
			{Name: "Rules", SkeinOnly: true, Cell: func(r *rbacv1.ClusterRole, _ *kind.TableOptions) string {
				if r.AggregationRule != nil {
					return "aggregated"
				}
				return strconv.Itoa(len(r.Rules))
			}},
			kind.SkeinAgeColumn[rbacv1.ClusterRole](),
			kind.CreatedColumn[rbacv1.ClusterRole](),
		},
		Validate: func(p *schema.Problems, r *rbacv1.ClusterRole) {
			validateRules(p, r.Rules, true)
			if r.AggregationRule == nil {
				return
			}
			for i := range r.AggregationRule.ClusterRoleSelectors {
				p.LabelSelector(&r.AggregationRule.ClusterRoleSelectors[i], schema.Indexed("aggregationRule.clusterRoleSelectors", i))
			}
		},
	})
}
