package access

import (
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// showAggregated fills in the rules of aggregated ClusterRoles, which Kubernetes' controller would
// have written. These views depend on other rows, so a watch does not report changes to their rules.
func showAggregated(s *backend.Server, source *resource.Source) {
	out := source.Out
	in := source.In
	source.Out = func(row *state.Row) (runtime.Object, error) {
		view, err := out(row)
		if role, ok := view.(*rbacv1.ClusterRole); ok && role.AggregationRule != nil {
			rules, _ := s.Store.Authorizer().RulesOf(row.Key)
			role.Rules = (&rbacv1.ClusterRole{Rules: rules}).DeepCopy().Rules
		}
		return view, err
	}
	source.In = func(view runtime.Object, old object.Object) (object.Object, error) {
		role, isRole := view.(*rbacv1.ClusterRole)
		if stored, ok := old.(*rbacv1.ClusterRole); ok && isRole && role.AggregationRule != nil {
			if shown, _ := s.Store.Authorizer().RulesOf(object.KeyOf(old)); equality.Semantic.DeepEqual(role.Rules, shown) {
				role = role.DeepCopy()
				role.Rules = stored.Rules
				view = role
			}
		}
		return in(view, old)
	}
}
