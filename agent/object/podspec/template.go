package podspec

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/schema"
)

var templateMetadata = []schema.Rule{
	schema.Accept("labels", "annotations"),
	schema.ClusterSets("creationTimestamp", "name"), // ignored: Pods are named after their Revision
	schema.Ignorable(schema.Refuse("Pods are created in their workload's namespace", "namespace"), "*"),
	schema.Ignorable(schema.Refuse(
		"remove it; the cluster sets this field on each Pod",
		"generateName", "uid", "resourceVersion", "generation", "deletionTimestamp", "deletionGracePeriodSeconds",
		"ownerReferences", "managedFields", "selfLink",
	), "*"),
	schema.Refuse("a template supports only labels and annotations", "finalizers"),
}

// TemplateFields returns the field rules for a Pod template at path.
func TemplateFields(path string) []schema.Rule {
	return slices.Concat(schema.Within(path+".metadata", templateMetadata), schema.Within(path+".spec", Fields))
}
