package authz

import (
	"fmt"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
)

// maxActions limits how many combinations of verb, group, resource and name Missing examines.
const maxActions = 50_000

// Missing returns up to limit actions that rules would allow in a namespace, or in the whole cluster
// if namespace is empty, and for which holds returns false. It leaves out combinations that do not
// exist, such as pods in the group batch. It returns an error if the rules are too large to check.
func Missing(rules []rbacv1.PolicyRule, namespace string, limit int, holds func(Attributes) bool) ([]Attributes, error) {
	total := 0
	for i := range rules {
		r := &rules[i]
		count := float64(len(r.Verbs)) * (float64(len(r.APIGroups))*float64(len(r.Resources))*float64(max(1, len(r.ResourceNames))) + float64(len(r.NonResourceURLs)))
		total += int(min(count, maxActions+1))
		if total > maxActions {
			return nil, fmt.Errorf("the rules allow more than %d combinations of verb, resource and name", maxActions)
		}
	}
	var missing []Attributes
	for i := range rules {
		for _, a := range actionsOf(&rules[i]) {
			a.Namespace = namespace
			if !exists(&a) || holds(a) || slices.Contains(missing, a) {
				continue
			}

			missing = append(missing, a)
			if len(missing) == limit {
				return missing, nil
			}
		}
	}
	return missing, nil
}

// actionsOf expands a rule into single actions. Wildcards are kept as they are.
func actionsOf(r *rbacv1.PolicyRule) (out []Attributes) {
	names := r.ResourceNames
	if len(names) == 0 {
		names = []string{""}
	}
	for _, verb := range r.Verbs {
		for _, path := range r.NonResourceURLs {
			out = append(out, Attributes{Verb: verb, Path: path})
		}
		for _, group := range r.APIGroups {
			for _, resource := range r.Resources {
				for _, name := range names {
					out = append(out, Action(verb, group, resource).In("", name))
				}
			}
		}
	}
	return out
}
