// Package podsecurity applies Kubernetes' Pod Security Standards, which the labels
// pod-security.kubernetes.io/MODE and MODE-version select for a namespace.
package podsecurity

import (
	"fmt"
	"maps"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
)

// LabelEnforce selects the standard that a namespace's Pods must meet.
const LabelEnforce = api.EnforceLevelLabel

// AnnotationActive holds the value of LabelEnforce that is in effect. The cluster sets it when the
// label is set. Earlier releases stored the label from any writer and ignored it. Such a label lacks
// the annotation, and only causes warnings until an administrator activates it.
const AnnotationActive = "skein.dev/pod-security"

// IsActive reports whether a namespace has an enforce label that is in effect. ns may be nil.
func IsActive(ns *corev1.Namespace) bool {
	return ns != nil && ns.Labels[LabelEnforce] != "" && ns.Annotations[AnnotationActive] == ns.Labels[LabelEnforce]
}

// AwaitsActivation reports whether a namespace has a valid enforce label that is not in effect.
func AwaitsActivation(ns *corev1.Namespace) bool {
	if ns == nil {
		return false
	}
	level := api.Level(ns.Labels[LabelEnforce])
	return level.Valid() && !IsActive(ns)
}

// SetActive activates or deactivates the enforce label. It replaces the annotation map, which may be
// shared.
func SetActive(ns *corev1.Namespace, active bool) {
	level := ""
	if active {
		level = ns.Labels[LabelEnforce]
	}
	if ns.Annotations[AnnotationActive] == level {
		return
	}
	annotations := map[string]string{}
	maps.Copy(annotations, ns.Annotations)
	delete(annotations, AnnotationActive)
	if level != "" {
		annotations[AnnotationActive] = level
	}
	ns.Annotations = annotations
}

// GrantsHostAccess reports whether the level privileged is in effect. ns may be nil.
func GrantsHostAccess(ns *corev1.Namespace) bool {
	return IsActive(ns) && ns.Labels[LabelEnforce] == string(api.LevelPrivileged)
}

// Effect describes what the enforce label of a namespace does once it is active.
func Effect(ns *corev1.Namespace) string {
	level := policyOf(ns).Enforce
	if level.Level == api.LevelPrivileged {
		return "allow privileged containers and all other host access"
	}
	return fmt.Sprintf("reject Pods that violate PodSecurity %q", level.String())
}

// Enforce returns an error if the namespace rejects a Pod. ns may be nil.
func Enforce(ns *corev1.Namespace, pod *corev1.Pod) error {
	if !IsActive(ns) {
		return nil
	}
	if why := violation(policyOf(ns).Enforce, &pod.ObjectMeta, &pod.Spec); why != "" {
		return fmt.Errorf("violates %s", why)
	}
	return nil
}

// Warnings returns the warnings about a Pod or Pod template for the namespace's warn and enforce
// levels. ns may be nil.
func Warnings(ns *corev1.Namespace, meta *metav1.ObjectMeta, spec *corev1.PodSpec) (out []string) {
	p := policyOf(ns)
	enforced := violation(p.Enforce, meta, spec)
	if enforced != "" {
		out = append(out, "would violate "+enforced)
	}
	if why := violation(p.Warn, meta, spec); why != "" && why != enforced {
		out = append(out, "would violate "+why)
	}
	return out
}

// Audit returns the text to record if a Pod or Pod template violates the namespace's audit level,
// or "". ns may be nil.
func Audit(ns *corev1.Namespace, meta *metav1.ObjectMeta, spec *corev1.PodSpec) string {
	if why := violation(policyOf(ns).Audit, meta, spec); why != "" {
		return "would violate " + why
	}
	return ""
}

// evaluator is built on first use, so that a cluster without labels does not hold it.
var evaluator = sync.OnceValues(func() (policy.Evaluator, error) {
	return policy.NewEvaluator(policy.DefaultChecks(), nil)
})

// violation names the standard and the checks that a Pod fails, or returns "".
func violation(level api.LevelVersion, meta *metav1.ObjectMeta, spec *corev1.PodSpec) string {
	if level.Level == api.LevelPrivileged {
		return ""
	}
	e, err := evaluator()
	if err != nil {
		return fmt.Sprintf("PodSecurity %q: cannot be checked: %v", level.String(), err)
	}
	result := policy.AggregateCheckResults(e.EvaluatePod(level, meta, spec))
	if result.Allowed {
		return ""
	}
	return fmt.Sprintf("PodSecurity %q: %s", level.String(), result.ForbiddenDetail())
}
