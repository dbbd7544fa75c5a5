package authz

import (
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
)

// ruleAllows reports whether a rule allows an action. A "*" in the action is matched only by a
// wildcard in the rule, so the function also decides whether one rule covers part of another.
func ruleAllows(r *rbacv1.PolicyRule, a *Attributes) bool {
	return ruleCoversType(r, a) && (a.Path != "" || len(r.ResourceNames) == 0 || a.Name != "" && slices.Contains(r.ResourceNames, a.Name))
}

// ruleCoversType is like ruleAllows, but ignores object names.
func ruleCoversType(r *rbacv1.PolicyRule, a *Attributes) bool {
	if !listed(r.Verbs, a.Verb) {
		return false
	}
	if a.Path != "" {
		return slices.ContainsFunc(r.NonResourceURLs, func(url string) bool {
			return url == a.Path || strings.HasSuffix(url, "*") && strings.HasPrefix(a.Path, strings.TrimRight(url, "*"))
		})
	}
	return a.Resource != "" && listed(r.APIGroups, a.Group) &&
		(listed(r.Resources, a.FullResource()) || a.Subresource != "" && slices.Contains(r.Resources, "*/"+a.Subresource))
}

func listed(list []string, value string) bool {
	return slices.ContainsFunc(list, func(item string) bool { return item == "*" || item == value })
}
