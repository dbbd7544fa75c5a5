package manifest

import (
	"strings"

	"github.com/skein-dev/skein/agent/object"
)

// unusedWebhookReason returns a reason for ignoring a webhook configuration if all of its rules
// match only custom resources. skein has no custom resources, so such a webhook would never be
// called. It returns "" for other kinds and for configurations that could match an object.
func unusedWebhookReason(kind, version string, doc *value) string {
	if !strings.HasPrefix(version, "admissionregistration.k8s.io/") || kind != "ValidatingWebhookConfiguration" && kind != "MutatingWebhookConfiguration" {
		return ""
	}
	hooks := doc.at("webhooks")
	if hooks == nil || hooks.shape != list {
		return ""
	}
	for _, hook := range hooks.items {
		rules := hook.at("rules")
		if rules == nil || rules.shape != list || len(rules.items) == 0 {
			return ""
		}
		for _, rule := range rules.items {
			groups := rule.at("apiGroups")
			if groups == nil || groups.shape != list || len(groups.items) == 0 {
				return ""
			}
			for _, group := range groups.items {
				if group.shape != text || !strings.Contains(group.text, ".") || !object.IsExtension(group.text+"/v1") {
					return ""
				}
			}
		}
	}
	return "it only applies to custom resources, and the cluster has none"
}
