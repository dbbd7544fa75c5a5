// Package admissionregistration describes the kinds of the API group admissionregistration.k8s.io.
package admissionregistration

import (
	"slices"
	"strconv"

	v1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// A Webhook is an entry of either kind of configuration. A validating webhook has no
// ReinvocationPolicy.
type Webhook = v1.MutatingWebhook

// MutatingKind describes MutatingWebhookConfigurations.
func MutatingKind() *kind.Kind {
	type configuration = v1.MutatingWebhookConfiguration
	return kind.New(describe("MutatingWebhookConfiguration", schema.Accept("reinvocationPolicy")), kind.Parts[configuration]{
		Columns:  columns[configuration](),
		Spec:     func(c *configuration) any { return c.Webhooks },
		Validate: func(p *schema.Problems, c *configuration) { validate(p, c.Webhooks) },
		Default: func(c *configuration) {
			for i := range c.Webhooks {
				setDefaults(&c.Webhooks[i])
				schema.SetDefault(&c.Webhooks[i].ReinvocationPolicy, v1.NeverReinvocationPolicy)
			}
		},
	})
}

// ValidatingKind describes ValidatingWebhookConfigurations.
func ValidatingKind() *kind.Kind {
	type configuration = v1.ValidatingWebhookConfiguration
	return kind.New(describe("ValidatingWebhookConfiguration"), kind.Parts[configuration]{
		Columns:  columns[configuration](),
		Spec:     func(c *configuration) any { return c.Webhooks },
		Validate: func(p *schema.Problems, c *configuration) { validate(p, Webhooks(c)) },
		Default: func(c *configuration) {
			for i, h := range Webhooks(c) {
				setDefaults(&h)
				to := &c.Webhooks[i] // h shares its rules and its Service reference
				to.FailurePolicy = h.FailurePolicy
				to.MatchPolicy = h.MatchPolicy
				to.TimeoutSeconds = h.TimeoutSeconds
				to.NamespaceSelector = h.NamespaceSelector
				to.ObjectSelector = h.ObjectSelector
			}
		},
	})
}

func describe(name string, more ...schema.Rule) kind.Kind {
	return kind.Kind{
		Name: name, APIVersion: v1.SchemeGroupVersion.String(), Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: schema.Within("webhooks", slices.Concat(
			[]schema.Rule{
				schema.Accept("name", "failurePolicy", "matchPolicy", "sideEffects", "timeoutSeconds", "admissionReviewVersions"),
				schema.Accept("clientConfig.url", "clientConfig.caBundle", "matchConditions.name", "matchConditions.expression"),
			},
			schema.Within("clientConfig.service", []schema.Rule{schema.Accept("namespace", "name", "path", "port")}),
			schema.Within("rules", []schema.Rule{schema.Accept("operations", "apiGroups", "apiVersions", "resources", "scope")}),
			schema.LabelSelectorRules("namespaceSelector"), schema.LabelSelectorRules("objectSelector"), more,
		)),
	}
}

// Webhooks returns the webhooks of a configuration, or nil for an object of another kind. The
// result shares memory with obj.
func Webhooks(obj kind.Object) []Webhook {
	switch c := obj.(type) {
	case *v1.MutatingWebhookConfiguration:
		return c.Webhooks
	case *v1.ValidatingWebhookConfiguration:
		out := make([]Webhook, len(c.Webhooks))
		for i := range c.Webhooks {
			h := &c.Webhooks[i]
			out[i] = Webhook{
				Name: h.Name, ClientConfig: h.ClientConfig, Rules: h.Rules, FailurePolicy: h.FailurePolicy, MatchPolicy: h.MatchPolicy,
				NamespaceSelector: h.NamespaceSelector, ObjectSelector: h.ObjectSelector, SideEffects: h.SideEffects,
				TimeoutSeconds: h.TimeoutSeconds, AdmissionReviewVersions: h.AdmissionReviewVersions, MatchConditions: h.MatchConditions,
			}
		}
		return out
	}
	return nil
}

// KeepCABundles copies the CA bundle of each webhook in old to the webhook of the same name in
// next, unless that has one. Manifests omit the bundle because a controller injects it.
func KeepCABundles(next, old kind.Object) {
	bundles := map[string][]byte{}
	for _, h := range Webhooks(old) {
		bundles[h.Name] = h.ClientConfig.CABundle
	}
	keep := func(name string, c *v1.WebhookClientConfig) {
		if len(c.CABundle) == 0 && c.Service != nil {
			c.CABundle = bundles[name]
		}
	}
	switch c := next.(type) {
	case *v1.MutatingWebhookConfiguration:
		for i := range c.Webhooks {
			keep(c.Webhooks[i].Name, &c.Webhooks[i].ClientConfig)
		}
	case *v1.ValidatingWebhookConfiguration:
		for i := range c.Webhooks {
			keep(c.Webhooks[i].Name, &c.Webhooks[i].ClientConfig)
		}
	}
}

func setDefaults(h *Webhook) {
	schema.SetDefault(&h.FailurePolicy, v1.Fail)
	schema.SetDefault(&h.MatchPolicy, v1.Equivalent)
	schema.SetDefault(&h.NamespaceSelector, metav1.LabelSelector{})
	schema.SetDefault(&h.ObjectSelector, metav1.LabelSelector{})
	schema.SetDefault(&h.TimeoutSeconds, 10)
	if s := h.ClientConfig.Service; s != nil {
		schema.SetDefault(&s.Port, 443)
	}
	for i := range h.Rules {
		schema.SetDefault(&h.Rules[i].Scope, v1.AllScopes)
	}
}

func columns[T any, P interface {
	*T
	kind.Object
}]() []kind.ColumnOf[T] {
	return []kind.ColumnOf[T]{
		kind.NameColumn[T](),
		{Name: "Webhooks", Type: kind.Integer, Cell: func(c *T, _ *kind.TableOptions) string { return strconv.Itoa(len(Webhooks(P(c)))) }},
		kind.AgeColumn[T](),
	}
}
