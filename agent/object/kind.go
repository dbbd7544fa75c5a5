package object

import (
	"encoding/json"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Default sets unset fields to Kubernetes' default values. It is idempotent.
func Default(obj Object) {
	if k := KindOf(obj); k != nil && k.Default != nil {
		k.Default(obj)
	}
}

// KeepStatus copies the status from old to next. For a Pod, it also copies the node name.
func KeepStatus(next, old Object) {
	if k := KindOf(next); k.Status != nil {
		k.Status(next, old)
	}
}

// SpecOf returns the spec as JSON, with quantities in canonical form.
func SpecOf(obj Object) ([]byte, error) {
	var spec any
	if k := KindOf(obj); k.Spec != nil {
		spec = k.Spec(obj)
	}
	return json.Marshal(spec)
}

// ValidateUpdate reports the immutable fields that differ between next and old.
func ValidateUpdate(next, old Object, p *schema.Problems) {
	validateNoNewFinalizers(p, next, old)
	if k := KindOf(next); k.Immutable != nil {
		k.Immutable(next, old, p)
	}
}

// PodTemplateOf returns the Pod template of a workload, or the spec and metadata of a Pod. It
// returns false for other kinds.
func PodTemplateOf(obj Object) (PodTemplate, bool) {
	if k := KindOf(obj); k != nil && k.PodTemplate != nil {
		return k.PodTemplate(obj), true
	}
	return PodTemplate{}, false
}

// metadataRules, together with each kind's Fields, states for every user-writable field whether it
// is supported. The lists are maintained by hand. TestEveryField walks the Kubernetes types and
// fails if a field is missing from the rules or does not exist in Kubernetes.
// docs/reference/fields.md is generated from the rules.

var metadataRules = []schema.Rule{
	schema.Accept("name", "generateName", "namespace", "labels", "annotations", "finalizers"),
	schema.Accept(
		"ownerReferences.apiVersion", "ownerReferences.kind", "ownerReferences.name", "ownerReferences.uid",
		"ownerReferences.controller", "ownerReferences.blockOwnerDeletion",
	),
	schema.ClusterSets(
		"uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp",
		"deletionGracePeriodSeconds", "managedFields", "selfLink",
	),
}
