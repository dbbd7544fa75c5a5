// Package admissionpolicy describes ValidatingAdmissionPolicies and their bindings. The cluster
// stores them so that bundles that contain them can be installed, but it does not enforce them.
package admissionpolicy

import (
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Names of the kinds.
const (
	KindPolicy  = "ValidatingAdmissionPolicy"
	KindBinding = "ValidatingAdmissionPolicyBinding"
)

// format is the stored format that introduced the kinds.
const format = 12

// NotEnforced is the warning for every object of these kinds.
const NotEnforced = "is stored but not enforced, because admission policies are not supported; " +
	"to reject objects, use a validating webhook or a CustomResourceDefinition's validation rules"

// PolicyKind describes ValidatingAdmissionPolicies.
func PolicyKind() *kind.Kind {
	type policy = admissionv1.ValidatingAdmissionPolicy
	k := describe(KindPolicy, matchRules("spec.matchConstraints"), schema.Within("spec", []schema.Rule{schema.Accept(
		"paramKind.apiVersion", "paramKind.kind", "failurePolicy",
		"validations.expression", "validations.message", "validations.reason", "validations.messageExpression",
		"auditAnnotations.key", "auditAnnotations.valueExpression",
		"matchConditions.name", "matchConditions.expression", "variables.name", "variables.expression",
	)}), []schema.Rule{schema.ClusterSets("status")})
	k.Plural = "validatingadmissionpolicies"
	return kind.New(k, kind.Parts[policy]{
		Columns: columns[policy](),
		Spec:    func(p *policy) any { return &p.Spec },
		Status:  func(next, old *policy) { next.Status = old.Status },
	})
}

// BindingKind describes ValidatingAdmissionPolicyBindings.
func BindingKind() *kind.Kind {
	type binding = admissionv1.ValidatingAdmissionPolicyBinding
	k := describe(KindBinding, matchRules("spec.matchResources"), schema.LabelSelectorRules("spec.paramRef.selector"), schema.Within("spec", []schema.Rule{
		schema.Accept("policyName", "validationActions", "paramRef.name", "paramRef.namespace", "paramRef.parameterNotFoundAction"),
	}))
	k.Without += " Status"
	return kind.New(k, kind.Parts[binding]{Columns: columns[binding](), Spec: func(b *binding) any { return &b.Spec }})
}

func describe(name string, rules ...[]schema.Rule) kind.Kind {
	return kind.Kind{
		Name: name, APIVersion: admissionv1.SchemeGroupVersion.String(), Manifest: true, Since: format,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Validate Immutable PodTemplate Scale Index Health RestoreStatus Explain",
		Fields:  slices.Concat(rules...),
	}
}

func matchRules(path string) []schema.Rule {
	resources := []schema.Rule{schema.Accept("resourceNames", "operations", "apiGroups", "apiVersions", "resources", "scope")}
	return schema.Within(path, slices.Concat(
		[]schema.Rule{schema.Accept("matchPolicy")},
		schema.LabelSelectorRules("namespaceSelector"), schema.LabelSelectorRules("objectSelector"),
		schema.Within("resourceRules", resources), schema.Within("excludeResourceRules", resources),
	))
}

func columns[T any, P interface {
	*T
	kind.Object
}]() []kind.ColumnOf[T] {
	return []kind.ColumnOf[T]{
		kind.NameColumn[T](),
		{Name: "ENFORCED", Cell: func(*T, *kind.TableOptions) string { return "no" }},
		kind.AgeColumn[T](),
	}
}
