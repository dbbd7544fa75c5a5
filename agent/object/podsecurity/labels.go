package podsecurity

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/pod-security-admission/api"
)

var labelKeys = []string{
	api.EnforceLevelLabel, api.EnforceVersionLabel, api.AuditLevelLabel, api.AuditVersionLabel, api.WarnLevelLabel, api.WarnVersionLabel,
}

func labelsOf(ns *corev1.Namespace) map[string]string {
	if ns == nil {
		return nil
	}
	return ns.Labels
}

// parse returns the levels that a namespace's labels select, whether or not they are active.
func parse(ns *corev1.Namespace) (api.Policy, field.ErrorList) {
	unrestricted := api.LevelVersion{Level: api.LevelPrivileged, Version: api.LatestVersion()}
	return api.PolicyToEvaluate(labelsOf(ns), api.Policy{Enforce: unrestricted, Audit: unrestricted, Warn: unrestricted})
}

// policyOf is like parse. An invalid label, which an earlier release may have stored, counts as it
// does in Kubernetes.
func policyOf(ns *corev1.Namespace) api.Policy {
	p, _ := parse(ns)
	return p
}

// Validate returns the errors in the labels of next that old does not have. old may be nil.
func Validate(next, old *corev1.Namespace) field.ErrorList {
	_, errs := parse(next)
	_, known := parse(old)
	return slices.DeleteFunc(errs, func(e *field.Error) bool {
		return slices.ContainsFunc(known, func(k *field.Error) bool { return k.Error() == e.Error() })
	})
}

// UnknownLabels returns the sorted keys that have the prefix of the Pod Security labels but no
// meaning.
func UnknownLabels(ns *corev1.Namespace) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(ns.Labels)), func(key string) bool {
		return !strings.HasPrefix(key, "pod-security.kubernetes.io/") || slices.Contains(labelKeys, key)
	})
}

// SameLabels reports whether two namespaces have the same Pod Security labels. Either may be nil.
func SameLabels(a, b *corev1.Namespace) bool {
	return !slices.ContainsFunc(labelKeys, func(key string) bool { return labelsOf(a)[key] != labelsOf(b)[key] })
}

// SameEnforcement reports whether two namespaces enforce the same standard. Either may be nil.
func SameEnforcement(a, b *corev1.Namespace) bool {
	return IsActive(a) == IsActive(b) && policyOf(a).Enforce == policyOf(b).Enforce
}

// Relaxes reports whether next selects a lower level or an older version than old in any mode.
func Relaxes(next, old *corev1.Namespace) bool {
	lower := func(a, b api.LevelVersion) bool {
		return b.Level != api.LevelPrivileged && (api.CompareLevels(a.Level, b.Level) < 0 || a.Older(b.Version))
	}
	n, o := policyOf(next), policyOf(old)
	return lower(n.Enforce, o.Enforce) || lower(n.Audit, o.Audit) || lower(n.Warn, o.Warn)
}
