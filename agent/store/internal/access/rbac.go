package access

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// checkNotBuiltinRole rejects changing a built-in role or binding.
func checkNotBuiltinRole(key state.Key) error {
	if !authz.IsBuiltin(key) {
		return nil
	}
	return reject.Errorf(reject.Forbidden, "use another name; to extend view, edit or admin, label a ClusterRole with rbac.authorization.k8s.io/aggregate-to-ROLE=true",
		"%s is built in and cannot be changed%s", describe.Key(key), reject.NothingChanged)
}

// admitRBAC sets whether a binding is active, and rejects a role or binding that would grant
// permissions that the writer lacks. set holds the manifests that are applied together with obj.
func (ru *Rules) admitRBAC(by request.Writer, obj object.Object, before *state.Row, set []manifest.Manifest) error {
	key := object.KeyOf(obj)
	if !slices.Contains(authz.Selectors(), state.Selector{Kind: key.Kind}) {
		return nil
	}
	if err := checkNotBuiltinRole(key); err != nil && !by.Exempt(request.RulePolicies) { // earlier releases accepted these names
		return err
	}
	var old object.Object
	if before != nil {
		var err error
		if old, err = object.DecodeAny(before); err != nil {
			return err
		}
	}
	switch role := obj.(type) {
	case *rbacv1.Role:
		if old, ok := old.(*rbacv1.Role); ok && reflect.DeepEqual(old.Rules, role.Rules) {
			return nil
		}
		return checkEscalation(by, key, authz.OnKey("escalate", key), role.Rules)
	case *rbacv1.ClusterRole:
		old, ok := old.(*rbacv1.ClusterRole) // labels count, because they can add the rules to an aggregated role
		if ok && reflect.DeepEqual(old.Rules, role.Rules) && reflect.DeepEqual(old.AggregationRule, role.AggregationRule) && maps.Equal(old.Labels, role.Labels) {
			return nil
		}
		return checkEscalation(by, key, authz.OnKey("escalate", key), possibleRules(role))
	}
	if !by.Exempt(request.RuleActivation) { // a restored binding keeps the state that it was saved with
		rbac.SetActive(obj, old == nil || rbac.IsActive(old))
	}
	next, _ := authz.BindingOf(obj)
	if previous, ok := authz.BindingOf(old); ok && reflect.DeepEqual(previous, next) {
		return nil
	}
	return ru.checkBind(by, next, set)
}

// possibleRules returns the rules that a ClusterRole may come to have. An aggregation rule can
// collect any rule.
func possibleRules(role *rbacv1.ClusterRole) []rbacv1.PolicyRule {
	if role.AggregationRule == nil {
		return role.Rules
	}
	all := []string{"*"}
	return []rbacv1.PolicyRule{{Verbs: all, APIGroups: all, Resources: all}, {Verbs: all, NonResourceURLs: all}}
}

// checkBind returns an error unless the writer may bind the role of b or holds all of its rules.
func (ru *Rules) checkBind(by request.Writer, b authz.Binding, set []manifest.Manifest) error {
	bind := authz.OnKey("bind", b.Role).In(b.Key.Namespace, b.Role.Name)
	rules, found := ru.Authorizer.RulesOf(b.Role)
	for i := range set {
		if set[i].Key() != b.Role {
			continue
		}
		switch role := set[i].Object.(type) {
		case *rbacv1.Role:
			rules = slices.Concat(rules, role.Rules)
			found = true
		case *rbacv1.ClusterRole:
			rules = slices.Concat(rules, possibleRules(role))
			found = true
		}
	}
	if !found && by.Check(bind) != nil {
		return reject.Errorf(reject.NotFound, "create the role before its binding", "%s refers to %s, which does not exist%s", describe.Key(b.Key), describe.Key(b.Role), reject.NothingChanged)
	}
	return checkEscalation(by, b.Key, bind, rules)
}

// maxListedPermissions limits how many missing permissions an error lists.
const maxListedPermissions = 20

// checkEscalation returns an error unless the writer has the permission override, or holds
// everything that the object with the given key would grant through rules.
func checkEscalation(by request.Writer, key state.Key, override authz.Attributes, rules []rbacv1.PolicyRule) error {
	if by.Check(override) == nil {
		return nil
	}
	hint := "ask an administrator to apply it, or for permission to " + override.String()
	missing, err := authz.Missing(rules, key.Namespace, maxListedPermissions, func(a authz.Attributes) bool { return by.Check(a) == nil })
	if err != nil {
		return reject.Errorf(reject.Forbidden, hint, "%s cannot be compared with your permissions: %v%s", describe.Key(key), err, reject.NothingChanged)
	}
	if len(missing) == 0 {
		return nil
	}
	var list []string
	for _, a := range missing {
		list = append(list, a.In("", a.Name).String())
	}
	if len(list) == maxListedPermissions {
		list = append(list, "and possibly more")
	}
	return reject.Errorf(reject.Forbidden, hint, "%s is attempting to grant RBAC permissions not currently held: %s%s", describe.Key(key), strings.Join(list, ", "), reject.NothingChanged)
}

// WarnInactiveBinding warns about an applied binding that grants nothing.
func (ru *Rules) WarnInactiveBinding(set *request.Set, i int) ([]string, error) {
	b, ok := authz.BindingOf(set.Out.Objects[i])
	if !ok || b.Active {
		return nil, nil
	}
	warning := describe.Singular(b.Key) + "/" + b.Key.Name + " is inactive and grants nothing; "
	return []string{warning + "an administrator can activate it with: skein auth activate " + describe.Singular(b.Key) + "/" + b.Key.Name + describe.NamespaceFlag(b.Key.Namespace)}, nil
}
