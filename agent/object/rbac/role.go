// Package rbac describes the kinds of the Kubernetes group rbac.authorization.k8s.io. Package authz
// evaluates them.
package rbac

import (
	"strconv"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// group is the API group of these kinds, and version is their apiVersion.
const (
	group   = rbacv1.GroupName
	version = group + "/v1"
)

// RoleKind describes Roles.
func RoleKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Role", APIVersion: version, Namespaced: true, Manifest: true, FreeName: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  ruleRules,
	}, kind.Parts[rbacv1.Role]{
		Columns: []kind.ColumnOf[rbacv1.Role]{
			kind.NameColumn[rbacv1.Role](),
			{Name: "Rules", SkeinOnly: true, Cell: func(r *rbacv1.Role, _ *kind.TableOptions) string { return strconv.Itoa(len(r.Rules)) }},
			kind.SkeinAgeColumn[rbacv1.Role](),
			kind.CreatedColumn[rbacv1.Role](),
		},
		Validate: func(p *schema.Problems, r *rbacv1.Role) { validateRules(p, r.Rules, false) },
	})
}

var ruleRules = []schema.Rule{
	schema.Accept("rules.verbs", "rules.apiGroups", "rules.resources", "rules.resourceNames", "rules.nonResourceURLs"),
}

// validateRules applies Kubernetes' validation to policy rules. urls allows non-resource URLs,
// which only ClusterRoles may have.
func validateRules(p *schema.Problems, rules []rbacv1.PolicyRule, urls bool) {
	for i := range rules {
		r := &rules[i]
		at := schema.Indexed("rules", i)
		if len(r.Verbs) == 0 {
			p.Hint(at+".verbs", `list the allowed verbs, such as verbs: ["get", "list", "watch"]`, "is required")
		}
		switch {
		case len(r.NonResourceURLs) == 0:
			if len(r.APIGroups) == 0 {
				p.Hint(at+".apiGroups", `for Pods and Services, use apiGroups: [""]`, "is required")
			}
			if len(r.Resources) == 0 {
				p.Add(at+".resources", "is required")
			}
		case !urls:
			p.Hint(at+".nonResourceURLs", "use a ClusterRole", "not allowed in a Role, which only covers objects in its namespace")
		case len(r.APIGroups) > 0 || len(r.Resources) > 0 || len(r.ResourceNames) > 0:
			p.Hint(at+".nonResourceURLs", "put resources and nonResourceURLs in separate rules", "a rule can have resources or URLs, but not both")
		}
	}
}
