package view

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// defaultTemplate sets Kubernetes' defaults in the spec of a Pod template.
func defaultTemplate(s *corev1.PodSpec) {
	podspec.DefaultTemplate(s)
	s.DNSPolicy = cmp.Or(s.DNSPolicy, corev1.DNSClusterFirst)
	s.SchedulerName = cmp.Or(s.SchedulerName, corev1.DefaultSchedulerName)
	s.ServiceAccountName = cmp.Or(s.ServiceAccountName, s.DeprecatedServiceAccount)
	s.DeprecatedServiceAccount = s.ServiceAccountName
	schema.SetDefault(&s.SecurityContext, corev1.PodSecurityContext{})
	podspec.EachContainer(s, func(c *corev1.Container) {
		c.TerminationMessagePath = cmp.Or(c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
		c.TerminationMessagePolicy = cmp.Or(c.TerminationMessagePolicy, corev1.TerminationMessageReadFile)
	})
}

// stripTemplate removes the defaults that skein does not store. A template then has the same hash
// whether kubectl or "skein apply" wrote it.
func stripTemplate(s *corev1.PodSpec) {
	unset(&s.DNSPolicy, corev1.DNSClusterFirst)
	unset(&s.SchedulerName, corev1.DefaultSchedulerName)
	s.DeprecatedServiceAccount = ""
	unsetPointer(&s.SecurityContext, corev1.PodSecurityContext{})
	podspec.EachContainer(s, func(c *corev1.Container) {
		unset(&c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
		unset(&c.TerminationMessagePolicy, corev1.TerminationMessageReadFile)
	})
}

// unset clears a field that has its default value.
func unset[T comparable](field *T, defaultValue T) {
	if *field == defaultValue {
		*field = *new(T)
	}
}

// unsetPointer clears an optional field that has its default value.
func unsetPointer[T any](field **T, defaultValue T) {
	if *field != nil && equal(**field, defaultValue) {
		*field = nil
	}
}

func defaultPod(p *corev1.Pod) {
	defaultTemplate(&p.Spec)
	podspec.DefaultResources(&p.Spec)
	schema.SetDefault(&p.Spec.EnableServiceLinks, corev1.DefaultEnableServiceLinks)
}

func presentPod(p *corev1.Pod) {
	s := &p.Spec
	s.ServiceAccountName = cmp.Or(s.ServiceAccountName, "default")
	s.DeprecatedServiceAccount = s.ServiceAccountName
	if s.PriorityClassName == "" {
		schema.SetDefault(&s.Priority, 0)
		schema.SetDefault(&s.PreemptionPolicy, corev1.PreemptLowerPriority)
	}
	if p.Status.QOSClass == "" { // the node reports it later
		p.Status.QOSClass = podspec.QOSClass(s)
	}
	for i := range p.OwnerReferences {
		owner := &p.OwnerReferences[i]
		if owner.APIVersion == object.Group && owner.Kind == object.KindRevision {
			owner.APIVersion = appsv1.SchemeGroupVersion.String()
			owner.Kind = object.KindReplicaSet
		}
		if p.GenerateName == "" && owner.Controller != nil && *owner.Controller && createsPods(owner.APIVersion) {
			p.GenerateName = owner.Name + "-"
		}
	}
}

// createsPods reports whether an API version is that of a built-in workload kind.
func createsPods(apiVersion string) bool {
	return apiVersion == "apps/v1" || apiVersion == "batch/v1" || apiVersion == "v1"
}

func stripPod(p *corev1.Pod) {
	stripTemplate(&p.Spec)
	unsetPointer(&p.Spec.EnableServiceLinks, corev1.DefaultEnableServiceLinks)
}
