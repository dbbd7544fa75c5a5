package access

import (
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/consensus/state"
)

// AddBuiltin makes the RBAC resources in the list show the built-in roles and bindings, and
// the rules of aggregated roles.
func AddBuiltin(s *backend.Server, resources []resource.Resource) {
	for i := range resources {
		if resources[i].Stored == nil {
			continue
		}
		if source := &resources[i].Stored.Sources[0]; slices.Contains(authz.Selectors(), state.Selector{Kind: source.Kind}) {
			source.Builtin = func() []*state.Row { return s.Store.Authorizer().BuiltinRows(source.Kind) }
			if source.Kind == authz.KindClusterRole {
				showAggregated(s, source)
			}
		}
	}
}
