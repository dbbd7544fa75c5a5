package access

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

// unstoredResources lists, by API group, the resources of Kubernetes that are not stored kinds.
var unstoredResources = map[string][]string{
	"": {"bindings", "componentstatuses", "users", "groups"},
}

// subresources are the names that may follow the slash in a rule's resource.
var subresources = []string{
	"status", "scale", "finalizers", "finalize", "log", "exec", "attach", "portforward", "proxy", "eviction", "binding",
	"ephemeralcontainers", "resize", "token", "metrics", "stats", "spec",
}

// resourceGroups maps each resource that a rule can grant to its API groups.
func (ru *Rules) resourceGroups() map[string][]string {
	out := map[string][]string{}
	for _, k := range object.Kinds() {
		group, _, grouped := strings.Cut(k.APIVersion, "/")
		if !grouped {
			group = ""
		}
		out[k.Plural] = append(out[k.Plural], group)
	}
	for group, resources := range unstoredResources {
		for _, resource := range resources {
			out[resource] = append(out[resource], group)
		}
	}
	for _, def := range ru.Definitions.Current().All() {
		out[def.Names.Plural] = append(out[def.Names.Plural], def.Group)
	}
	return out
}

// WarnUnknownResources warns about the resources in rules that grant nothing.
func (ru *Rules) WarnUnknownResources(rules []rbacv1.PolicyRule) (out []string) {
	known := ru.resourceGroups()
	for i := range rules {
		for _, resource := range rules[i].Resources {
			if problem := unknownResource(resource, rules[i].APIGroups, known); problem != "" {
				out = append(out, fmt.Sprintf("rules[%d] grants nothing on %q: %s", i, schema.Clip(resource), problem))
			}
		}
	}
	return out
}

// unknownResource returns why none of the groups has a resource, or "". Charts often name resources
// that are installed later or that exist only in Kubernetes. For a group with a domain name, it
// therefore reports only a singular or capitalized name of that group's resources.
func unknownResource(resource string, groups []string, known map[string][]string) string {
	name, sub, _ := strings.Cut(resource, "/")
	inGroups := func(name string) bool {
		return slices.ContainsFunc(known[name], func(g string) bool { return slices.Contains(groups, g) || slices.Contains(groups, rbacv1.APIGroupAll) })
	}
	if name == rbacv1.ResourceAll {
		return ""
	}
	if inGroups(name) {
		if near := schema.NearestName(sub, subresources); sub != "" && near != "" && near != sub {
			return fmt.Sprintf("there is no such subresource; did you mean %s/%s?", name, near)
		}
		return ""
	}
	if _, _, unsupported := object.Unsupported(name); unsupported {
		return ""
	}
	extensible := slices.ContainsFunc(groups, func(g string) bool { return strings.Contains(g, ".") || g == rbacv1.APIGroupAll })
	if len(known[name]) > 0 && !extensible {
		return fmt.Sprintf("the resource is in the API group %q", known[name][0])
	}
	near := schema.NearestName(name, slices.DeleteFunc(slices.Sorted(maps.Keys(known)), func(other string) bool { return !inGroups(other) }))
	if k, ok := object.Lookup(name); ok && inGroups(k.Plural) {
		near = k.Plural
	}
	switch {
	case near != "" && (!extensible || strings.HasPrefix(near, strings.ToLower(name))):
		return "there is no such resource; did you mean " + near + "?"
	case !extensible:
		return "there is no such resource"
	}
	return ""
}
