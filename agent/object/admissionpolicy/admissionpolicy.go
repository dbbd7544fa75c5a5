// Package admissionpolicy describes ValidatingAdmissionPolicies and their bindings. Package
// webhook enforces them.
package admissionpolicy

import (
	"cmp"
	"slices"
	"strconv"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Names of the kinds.
const (
	KindPolicy  = "ValidatingAdmissionPolicy"
	KindBinding = "ValidatingAdmissionPolicyBinding"
)

// IsActive reports whether a policy may refuse requests. Earlier releases stored policies that had no
// effect. These only warn until an administrator activates them, and are marked like role bindings.
func IsActive(policy kind.Object) bool { return rbac.IsActive(policy) }

// SetActive activates or deactivates a policy.
func SetActive(policy kind.Object, active bool) { rbac.SetActive(policy, active) }

// ActivateCommand returns the command that activates the named policy.
func ActivateCommand(name string) string {
	return "skein auth activate validatingadmissionpolicy/" + name
}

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
		Columns: policyColumns(),
		Default: func(p *policy) {
			schema.SetDefault(&p.Spec.FailurePolicy, admissionv1.Fail)
			defaultMatch(p.Spec.MatchConstraints)
		},
		Spec:   func(p *policy) any { return &p.Spec },
		Status: func(next, old *policy) { next.Status = old.Status },
	})
}

// BindingKind describes ValidatingAdmissionPolicyBindings.
func BindingKind() *kind.Kind {
	type binding = admissionv1.ValidatingAdmissionPolicyBinding
	k := describe(KindBinding, matchRules("spec.matchResources"), schema.LabelSelectorRules("spec.paramRef.selector"), schema.Within("spec", []schema.Rule{
		schema.Accept("policyName", "validationActions", "paramRef.name", "paramRef.namespace", "paramRef.parameterNotFoundAction"),
	}))
	k.Without += " Status"
	return kind.New(k, kind.Parts[binding]{
		Columns: bindingColumns(),
		Default: func(b *binding) { defaultMatch(b.Spec.MatchResources) },
		Spec:    func(b *binding) any { return &b.Spec },
	})
}

func describe(name string, rules ...[]schema.Rule) kind.Kind {
	return kind.Kind{
		Name: name, APIVersion: admissionv1.SchemeGroupVersion.String(), Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Validate Immutable PodTemplate Scale Index Health RestoreStatus Explain",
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

func defaultMatch(m *admissionv1.MatchResources) {
	if m == nil {
		return
	}
	schema.SetDefault(&m.MatchPolicy, admissionv1.Equivalent)
	schema.SetDefault(&m.NamespaceSelector, metav1.LabelSelector{})
	schema.SetDefault(&m.ObjectSelector, metav1.LabelSelector{})
	for _, rules := range [][]admissionv1.NamedRuleWithOperations{m.ResourceRules, m.ExcludeResourceRules} {
		for i := range rules {
			schema.SetDefault(&rules[i].Scope, admissionv1.AllScopes)
		}
	}
}

func policyColumns() []kind.ColumnOf[admissionv1.ValidatingAdmissionPolicy] {
	type policy = admissionv1.ValidatingAdmissionPolicy
	return []kind.ColumnOf[policy]{
		kind.NameColumn[policy](),
		{Name: "Enforced", SkeinOnly: true, Cell: func(p *policy, _ *kind.TableOptions) string {
			if IsActive(p) {
				return "yes"
			}
			return "no"
		}},
		{Name: "Validations", Type: kind.Integer, Cell: func(p *policy, _ *kind.TableOptions) string { return strconv.Itoa(len(p.Spec.Validations)) }},
		{Name: "ParamKind", Cell: func(p *policy, _ *kind.TableOptions) string {
			if k := p.Spec.ParamKind; k != nil {
				return k.APIVersion + "/" + k.Kind
			}
			return unset
		}},
		kind.AgeColumn[policy](),
	}
}

// unset is Kubernetes' text for a policy or a binding without parameters.
const unset = "<unset>"

func bindingColumns() []kind.ColumnOf[admissionv1.ValidatingAdmissionPolicyBinding] {
	type binding = admissionv1.ValidatingAdmissionPolicyBinding
	return []kind.ColumnOf[binding]{
		kind.NameColumn[binding](),
		{Name: "Enforced", SkeinOnly: true, Cell: func(b *binding, opt *kind.TableOptions) string {
			switch {
			case opt.PolicyEnforced == nil:
				return ""
			case slices.Contains(b.Spec.ValidationActions, admissionv1.Deny) && opt.PolicyEnforced(b.Spec.PolicyName):
				return "yes"
			}
			return "no"
		}},
		{Name: "PolicyName", Cell: func(b *binding, _ *kind.TableOptions) string { return b.Spec.PolicyName }},
		{Name: "ParamRef", Cell: func(b *binding, _ *kind.TableOptions) string {
			switch ref := b.Spec.ParamRef; {
			case ref == nil:
				return unset
			case ref.Name != "":
				return cmp.Or(ref.Namespace, "*") + "/" + ref.Name
			default:
				return metav1.FormatLabelSelector(ref.Selector)
			}
		}},
		kind.AgeColumn[binding](),
	}
}
