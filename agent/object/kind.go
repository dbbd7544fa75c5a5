package object

import (
	"encoding/json"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Default fills in what a person left out, with Kubernetes' values. Doing so
// twice changes nothing.
func Default(obj Object) {
	if k := KindOf(obj); k != nil && k.Default != nil {
		k.Default(obj)
	}
}

// KeepStatus takes over what the cluster says of an object, and where a Pod runs.
func KeepStatus(next, old Object) {
	if k := KindOf(next); k.Status != nil {
		k.Status(next, old)
	}
}

// SpecOf returns the spec as JSON, in which quantities that are equal look so.
func SpecOf(obj Object) ([]byte, error) {
	var spec any
	if k := KindOf(obj); k.Spec != nil {
		spec = k.Spec(obj)
	}
	return json.Marshal(spec)
}

// ValidateUpdate says which fields of next differ from old that must not.
func ValidateUpdate(next, old Object, p *schema.Problems) {
	if k := KindOf(next); k.Immutable != nil {
		k.Immutable(next, old, p)
	}
}

// PodTemplateOf returns what the Pods of an object are made from, or a Pod itself. It is
// false of what makes no Pods.
func PodTemplateOf(obj Object) (PodTemplate, bool) {
	if k := KindOf(obj); k != nil && k.PodTemplate != nil {
		return k.PodTemplate(obj), true
	}
	return PodTemplate{}, false
}

// These lists say of every field of every kind that people may write whether it
// is supported. They are kept by hand: TestEveryField walks Kubernetes' types
// and fails for a field that is missing here, or that Kubernetes does not have.
// docs/reference/fields.md is made from them.

var metadataRules = []schema.Rule{
	schema.Accept("name", "namespace", "labels", "annotations"),
	schema.ClusterSets(
		"uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp",
		"deletionGracePeriodSeconds", "ownerReferences", "managedFields", "selfLink",
	),
	schema.Refuse("give the object a name, or let a Deployment name its Pods", "generateName"),
	schema.NotYetSupported("deletion waits for nobody but the Pod's own containers", "finalizers"),
}
