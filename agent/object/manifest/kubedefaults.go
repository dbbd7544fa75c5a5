package manifest

import (
	"cmp"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// TemplateSpec returns a pointer to the Pod spec in a Pod or workload. For a StatefulSet with claim
// templates, object.PodTemplateOf returns a copy.
func TemplateSpec(obj object.Object) *corev1.PodSpec {
	if template := apps.RevisedTemplate(obj); template != nil {
		return &template.Spec
	}
	template, _ := object.PodTemplateOf(obj)
	return template.Spec
}

// keepEquivalentTemplate gives next the Pod spec of old if they differ only in whether they spell
// out Kubernetes' defaults, as the output of kubectl does. next keeps its ignored fields. The template's hash then stays the same,
// and no Pod is replaced. Removing those defaults from every manifest instead would change the
// hashes of templates that are already stored with them.
func keepEquivalentTemplate(next, old object.Object) {
	template, ok := object.PodTemplateOf(next)
	if !ok {
		return
	}
	spec := TemplateSpec(next)
	kept := TemplateSpec(old).DeepCopy()
	meta := template.Meta
	if _, isPod := next.(*corev1.Pod); isPod { // its images may change, but no other field
		meta = nil
		copyImages(kept.InitContainers, spec.InitContainers)
		copyImages(kept.Containers, spec.Containers)
	}
	ignored := podspec.IgnoredOf(meta, spec)
	ignored.Set(meta, kept)
	if !schema.SameJSON(withExplicitDefaults(spec), withExplicitDefaults(kept)) {
		return
	}
	*spec = *kept
	oldTemplate, _ := object.PodTemplateOf(old)
	template.Meta.Name = oldTemplate.Meta.Name // only the Kubernetes API stores a template's name
}

func copyImages(to, from []corev1.Container) {
	for i := range min(len(to), len(from)) {
		to[i].Image = from[i].Image
	}
}

// withExplicitDefaults returns a copy of spec in which equivalent values have one spelling.
func withExplicitDefaults(spec *corev1.PodSpec) *corev1.PodSpec {
	s := spec.DeepCopy()
	s.DNSPolicy = cmp.Or(s.DNSPolicy, corev1.DNSClusterFirst)
	s.SchedulerName = cmp.Or(s.SchedulerName, corev1.DefaultSchedulerName)
	s.ServiceAccountName = core.AccountOf(s)
	s.DeprecatedServiceAccount = ""
	schema.SetDefault(&s.EnableServiceLinks, corev1.DefaultEnableServiceLinks)
	schema.SetDefault(&s.SecurityContext, corev1.PodSecurityContext{})
	schema.SetDefault(&s.SecurityContext.SELinuxOptions, corev1.SELinuxOptions{})
	podspec.EachContainer(s, func(c *corev1.Container) {
		c.TerminationMessagePath = cmp.Or(c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
		c.TerminationMessagePolicy = cmp.Or(c.TerminationMessagePolicy, corev1.TerminationMessageReadFile)
		schema.SetDefault(&c.SecurityContext, corev1.SecurityContext{})
		schema.SetDefault(&c.SecurityContext.SELinuxOptions, corev1.SELinuxOptions{})
	})
	return s
}
