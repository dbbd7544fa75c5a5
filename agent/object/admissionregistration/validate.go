package admissionregistration

import (
	"net/url"
	"slices"
	"strings"

	v1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

const (
	maxConditions     = 64
	maxTimeoutSeconds = 30
)

// IsReviewVersion reports whether the cluster can send this version of AdmissionReview.
func IsReviewVersion(version string) bool { return version == "v1" || version == "v1beta1" }

// validate checks everything except the expressions of match conditions, which the store compiles.
func validate(p *schema.Problems, hooks []Webhook) {
	names := map[string]bool{}
	for i := range hooks {
		h := &hooks[i]
		at := schema.Indexed("webhooks", i)
		if checkName(p, at+".name", h.Name, names, validation.IsDNS1123Subdomain) && strings.Count(h.Name, ".") < 2 {
			p.Add(at+".name", "%q: must be a domain with at least three segments, such as check.example.com", schema.Clip(h.Name))
		}
		validateClient(p, &h.ClientConfig, at+".clientConfig")
		for j := range h.Rules {
			ValidateRule(p, &h.Rules[j], schema.Indexed(at+".rules", j))
		}
		oneOf(p, at+".failurePolicy", h.FailurePolicy, "Fail", "Ignore")
		oneOf(p, at+".matchPolicy", h.MatchPolicy, "Equivalent", "Exact")
		oneOf(p, at+".reinvocationPolicy", h.ReinvocationPolicy, "Never", "IfNeeded")
		oneOf(p, at+".sideEffects", h.SideEffects, "None", "NoneOnDryRun")
		if h.SideEffects == nil {
			p.Hint(at+".sideEffects", "set it to None or NoneOnDryRun", "is required")
		}
		if h.TimeoutSeconds != nil {
			p.Between(at+".timeoutSeconds", int64(*h.TimeoutSeconds), 1, maxTimeoutSeconds)
		}
		p.LabelSelector(h.NamespaceSelector, at+".namespaceSelector")
		p.LabelSelector(h.ObjectSelector, at+".objectSelector")
		validateReviewVersions(p, h.AdmissionReviewVersions, at+".admissionReviewVersions")
		ValidateConditions(p, h.MatchConditions, at+".matchConditions")
	}
}

// checkName reports whether name is valid and not in seen. It adds name to seen.
func checkName(p *schema.Problems, at, name string, seen map[string]bool, check func(string) []string) bool {
	before := len(p.List)
	switch {
	case name == "":
		p.Add(at, "is required")
	case seen[name]:
		p.Add(at, "%q is used twice", schema.Clip(name))
	default:
		p.Each(at, name, check(name))
	}
	seen[name] = true
	return len(p.List) == before
}

func oneOf[T ~string](p *schema.Problems, at string, value *T, allowed ...string) {
	if value != nil {
		p.OneOf(at, string(*value), allowed...)
	}
}

func validateReviewVersions(p *schema.Problems, versions []string, at string) {
	seen := map[string]bool{}
	for i, v := range versions {
		checkName(p, schema.Indexed(at, i), v, seen, validation.IsDNS1035Label)
	}
	if !slices.ContainsFunc(versions, IsReviewVersion) {
		p.Add(at, "must include v1 or v1beta1")
	}
}

// ValidateConditions checks the match conditions of a webhook or a policy, but does not compile them.
func ValidateConditions(p *schema.Problems, conditions []v1.MatchCondition, at string) {
	if len(conditions) > maxConditions {
		p.Add(at, "has %d conditions; the limit is %d", len(conditions), maxConditions)
		return
	}
	seen := map[string]bool{}
	for i, c := range conditions {
		checkName(p, schema.Indexed(at, i)+".name", c.Name, seen, validation.IsQualifiedName)
		if strings.TrimSpace(c.Expression) == "" {
			p.Add(schema.Indexed(at, i)+".expression", "is required")
		}
	}
}

func validateClient(p *schema.Problems, c *v1.WebhookClientConfig, at string) {
	switch {
	case (c.URL == nil) == (c.Service == nil):
		p.Add(at, "must have exactly one of url and service")
	case c.URL != nil:
		// The messages omit the URL, because it may contain a password.
		if u, err := url.Parse(*c.URL); err != nil || u.Scheme != "https" || u.Host == "" {
			p.Add(at+".url", "must have the form https://HOST[:PORT][/PATH]")
		} else if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
			p.Add(at+".url", "must not have a user, a query or a fragment")
		}
	default:
		validateService(p, c.Service, at+".service")
	}
}

func validateService(p *schema.Problems, s *v1.ServiceReference, at string) {
	if s.Namespace == "" {
		p.Add(at+".namespace", "is required")
	}
	if s.Name == "" {
		p.Add(at+".name", "is required")
	}
	if s.Port != nil {
		p.Between(at+".port", int64(*s.Port), 1, 65535)
	}
	if s.Path == nil || *s.Path == "" || *s.Path == "/" {
		return
	}
	segments, absolute := strings.CutPrefix(*s.Path, "/")
	if !absolute {
		p.Add(at+".path", "must start with /")
		return
	}
	for segment := range strings.SplitSeq(strings.TrimSuffix(segments, "/"), "/") {
		if problems := validation.IsDNS1123Subdomain(segment); len(problems) > 0 {
			p.Each(at+".path", segment, problems)
			return
		}
	}
}

// ValidateRule checks a rule of a webhook or a policy.
func ValidateRule(p *schema.Problems, r *v1.RuleWithOperations, at string) {
	validateList(p, r.Operations, at+".operations")
	for i := range r.Operations {
		oneOf(p, schema.Indexed(at+".operations", i), &r.Operations[i], "CREATE", "UPDATE", "DELETE", "CONNECT", "*")
	}
	validateList(p, r.APIGroups, at+".apiGroups")
	validateList(p, r.APIVersions, at+".apiVersions")
	if i := slices.Index(r.APIVersions, ""); i >= 0 {
		p.Add(schema.Indexed(at+".apiVersions", i), "must not be empty")
	}
	validateResources(p, r.Resources, at+".resources")
	oneOf(p, at+".scope", r.Scope, "Cluster", "Namespaced", "*")
}

func validateList[T ~string](p *schema.Problems, list []T, at string) {
	if len(list) == 0 {
		p.Add(at, "is required")
	} else if len(list) > 1 && slices.Contains(list, "*") {
		p.Add(at, `must not have other entries besides "*"`)
	}
}

// validateResources rejects the same overlaps between wildcards and other entries as Kubernetes.
// Some of them depend on the order of the entries.
func validateResources(p *schema.Problems, resources []string, at string) {
	if len(resources) == 0 {
		p.Add(at, "is required")
	}
	if len(resources) > 1 && slices.Contains(resources, "*/*") {
		p.Add(at, `must not have other entries besides "*/*"`)
		return
	}
	earlier := map[string]bool{}
	lastPlain := ""
	for i, entry := range resources {
		name, sub, hasSub := strings.Cut(entry, "/")
		switch {
		case entry == "":
			p.Add(schema.Indexed(at, i), "must not be empty")
		case !hasSub:
			lastPlain = entry
		case earlier[name+"/*"] || earlier["*/"+sub]:
			p.Add(schema.Indexed(at, i), "%q is already covered by a wildcard", schema.Clip(entry))
		}
		earlier[entry] = true
	}
	if earlier["*"] && lastPlain != "*" {
		p.Add(at, `%q is already covered by "*"`, schema.Clip(lastPlain))
	}
}
