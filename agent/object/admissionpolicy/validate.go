package admissionpolicy

import (
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// These limits are those of Kubernetes.
const (
	maxAuditAnnotations = 20
	maxValueExpression  = 5 << 10 // bytes
)

// Validate checks a defaulted policy or binding, except that it compiles no expression. It is not
// part of the descriptors, because earlier releases stored objects that do not pass it.
func Validate(obj kind.Object) []schema.Problem {
	var p schema.Problems
	switch obj := obj.(type) {
	case *v1.ValidatingAdmissionPolicy:
		validatePolicy(&p, &obj.Spec)
	case *v1.ValidatingAdmissionPolicyBinding:
		validateBinding(&p, &obj.Spec)
	}
	return p.List
}

// required reports whether text has more than white space.
func required(p *schema.Problems, at, text string) bool {
	blank := strings.TrimSpace(text) == ""
	if blank {
		p.Add(at, "is required")
	}
	return !blank
}

func validatePolicy(p *schema.Problems, spec *v1.ValidatingAdmissionPolicySpec) {
	p.OneOf("spec.failurePolicy", string(*spec.FailurePolicy), "Fail", "Ignore")
	if k := spec.ParamKind; k != nil {
		if gv, err := kubeschema.ParseGroupVersion(k.APIVersion); err != nil || gv.Version == "" {
			p.Add("spec.paramKind.apiVersion", "must have the form VERSION or GROUP/VERSION")
		}
		if required(p, "spec.paramKind.kind", k.Kind) {
			p.Each("spec.paramKind.kind", k.Kind, validation.IsDNS1035Label(strings.ToLower(k.Kind)))
		}
	}
	if m := spec.MatchConstraints; m == nil || len(m.ResourceRules) == 0 {
		p.Add("spec.matchConstraints.resourceRules", "is required")
	}
	validateMatch(p, spec.MatchConstraints, "spec.matchConstraints")
	admissionregistration.ValidateConditions(p, spec.MatchConditions, "spec.matchConditions")
	identifier := regexp.MustCompile(`^[_a-zA-Z][_a-zA-Z0-9]*$`)
	for i, v := range spec.Variables {
		at := schema.Indexed("spec.variables", i)
		if !identifier.MatchString(v.Name) {
			p.Add(at+".name", "%q is not a CEL identifier", schema.Clip(v.Name))
		}
		required(p, at+".expression", v.Expression)
	}
	if len(spec.Validations) == 0 && len(spec.AuditAnnotations) == 0 {
		p.Add("spec.validations", "is required unless the policy has auditAnnotations")
	}
	for i := range spec.Validations {
		validateValidation(p, &spec.Validations[i], schema.Indexed("spec.validations", i))
	}
	validateAuditAnnotations(p, spec.AuditAnnotations, "spec.auditAnnotations")
}

func validateValidation(p *schema.Problems, v *v1.Validation, at string) {
	required(p, at+".expression", v.Expression)
	if message := strings.TrimSpace(v.Message); v.Message != "" && message == "" || strings.ContainsAny(message, "\r\n") {
		p.Add(at+".message", "must be one line of text")
	}
	if v.MessageExpression != "" && strings.TrimSpace(v.MessageExpression) == "" {
		p.Add(at+".messageExpression", "must not be blank")
	}
	if v.Reason != nil {
		p.OneOf(at+".reason", string(*v.Reason), "Invalid", "Forbidden", "RequestEntityTooLarge")
	}
}

func validateAuditAnnotations(p *schema.Problems, list []v1.AuditAnnotation, path string) {
	if len(list) > maxAuditAnnotations {
		p.Add(path, "has %d annotations; the limit is %d", len(list), maxAuditAnnotations)
		return
	}
	for i, a := range list {
		at := schema.Indexed(path, i)
		if slices.ContainsFunc(list[:i], func(earlier v1.AuditAnnotation) bool { return earlier.Key == a.Key }) {
			p.Add(at+".key", "%q is used twice", schema.Clip(a.Key))
		}
		// The audit log prefixes the key with the policy's name, which is a valid prefix.
		p.Each(at+".key", a.Key, validation.IsQualifiedName("policy/"+a.Key))
		if required(p, at+".valueExpression", a.ValueExpression) && len(strings.TrimSpace(a.ValueExpression)) > maxValueExpression {
			p.Add(at+".valueExpression", "must have at most %d bytes", maxValueExpression)
		}
	}
}

func validateMatch(p *schema.Problems, m *v1.MatchResources, at string) {
	if m == nil {
		return
	}
	p.OneOf(at+".matchPolicy", string(*m.MatchPolicy), "Equivalent", "Exact")
	p.LabelSelector(m.NamespaceSelector, at+".namespaceSelector")
	p.LabelSelector(m.ObjectSelector, at+".objectSelector")
	validateRules(p, m.ResourceRules, at+".resourceRules")
	validateRules(p, m.ExcludeResourceRules, at+".excludeResourceRules")
}

func validateRules(p *schema.Problems, rules []v1.NamedRuleWithOperations, path string) {
	for i := range rules {
		at := schema.Indexed(path, i)
		seen := map[string]bool{}
		admissionregistration.ValidateRule(p, &rules[i].RuleWithOperations, at)
		for j, name := range rules[i].ResourceNames {
			if seen[name] {
				p.Add(schema.Indexed(at+".resourceNames", j), "%q is used twice", schema.Clip(name))
			}
			seen[name] = true
			p.Each(schema.Indexed(at+".resourceNames", j), name, content.IsPathSegmentName(name))
		}
	}
}

func validateBinding(p *schema.Problems, spec *v1.ValidatingAdmissionPolicyBindingSpec) {
	if required(p, "spec.policyName", spec.PolicyName) {
		p.Each("spec.policyName", spec.PolicyName, validation.IsDNS1123Subdomain(spec.PolicyName))
	}
	if ref := spec.ParamRef; ref != nil {
		if (ref.Name == "") == (ref.Selector == nil) {
			p.Add("spec.paramRef", "must have exactly one of name and selector")
		}
		p.Each("spec.paramRef.name", ref.Name, content.IsPathSegmentName(ref.Name))
		p.LabelSelector(ref.Selector, "spec.paramRef.selector")
		if ref.ParameterNotFoundAction == nil {
			p.Hint("spec.paramRef.parameterNotFoundAction", "set it to Allow or Deny", "is required")
		} else {
			p.OneOf("spec.paramRef.parameterNotFoundAction", string(*ref.ParameterNotFoundAction), "Allow", "Deny")
		}
	}
	validateMatch(p, spec.MatchResources, "spec.matchResources")
	const at = "spec.validationActions"
	actions := spec.ValidationActions
	switch {
	case len(actions) == 0:
		p.Hint(at, "set it to [Deny], [Warn] or [Audit]", "is required")
	case slices.Contains(actions, v1.Deny) && slices.Contains(actions, v1.Warn):
		p.Add(at, "must not have both Deny and Warn")
	case len(slices.Compact(slices.Sorted(slices.Values(actions)))) < len(actions):
		p.Add(at, "must not repeat an action")
	}
	for i, action := range actions {
		p.OneOf(schema.Indexed(at, i), string(action), "Deny", "Warn", "Audit")
	}
}
