package object

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Builds before podspec.FormatIgnored either drop or reject the fields that are stored but have no
// effect. While such a build may lead the cluster, the fields are treated as that build treats them.

// ignorableParts returns the arguments for [podspec.IgnoredOf], which point into obj. spec is nil
// for a kind without Pods.
func ignorableParts(obj Object) (meta *metav1.ObjectMeta, spec *corev1.PodSpec) {
	if t := apps.RevisedTemplate(obj); t != nil { // PodTemplateOf may return a copy
		return &t.ObjectMeta, &t.Spec
	}
	t, _ := PodTemplateOf(obj)
	if t.Path == "" {
		return nil, t.Spec
	}
	return t.Meta, t.Spec
}

// CopyIgnored gives the Pod template of to the ignored fields of from. from is of the same kind, or
// nil to clear the fields. CopyIgnored reports whether it changed to.
func CopyIgnored(to, from Object) bool {
	meta, spec := ignorableParts(to)
	if spec == nil {
		return false
	}
	var ignored podspec.Ignored
	if from != nil {
		ignored = podspec.IgnoredOf(ignorableParts(from))
	}
	before := podspec.IgnoredOf(meta, spec)
	ignored.Set(meta, spec)
	return !schema.SameJSON(before, podspec.IgnoredOf(meta, spec))
}

// SameTemplate reports whether two workloads have the same Pod template, apart from ignored fields.
func SameTemplate(a, b Object) bool {
	effective := func(obj Object) corev1.PodTemplateSpec {
		t, _ := PodTemplateOf(obj)
		out := corev1.PodTemplateSpec{ObjectMeta: *t.Meta, Spec: *t.Spec}
		podspec.ClearIgnored(&out.ObjectMeta, &out.Spec)
		return out
	}
	return schema.SameJSON(effective(a), effective(b))
}

// DropIgnored removes the new values from next that older builds drop and would misread, and reports
// whether there were any. Such a build would replace the Pods of a template with an ignored field,
// and would delete the data of a volume with the reclaim policy Recycle. old may be nil.
func DropIgnored(next, old Object) bool {
	if v, ok := next.(*corev1.PersistentVolume); ok && v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRecycle {
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		return true
	}
	return CopyIgnored(next, old)
}

// rejectedPodField reports whether older builds reject the ignored Pod spec field at path. They
// accept its parent if that is empty.
func rejectedPodField(path string) bool {
	return strings.Contains(path, "securityContext.seLinuxOptions.") || strings.Contains(path, "securityContext.windowsOptions.") ||
		path == "securityContext.seLinuxChangePolicy" || path == "volumes.ephemeral.volumeClaimTemplate.spec.volumeAttributesClassName"
}

// rejectedField names another ignored field of obj that older builds reject. It
// returns "" if there is none. Such a build would reject every later change to the object.
func rejectedField(obj Object) string {
	const class = "volumeAttributesClassName"
	switch o := obj.(type) {
	case *corev1.Service:
		switch s := &o.Spec; {
		case s.HealthCheckNodePort != 0:
			return "spec.healthCheckNodePort"
		case s.LoadBalancerIP != "" && s.Type != corev1.ServiceTypeLoadBalancer:
			return "spec.loadBalancerIP without the type LoadBalancer"
		case s.ExternalTrafficPolicy != "" && s.Type == corev1.ServiceTypeClusterIP:
			return "spec.externalTrafficPolicy with the type ClusterIP"
		}
	case *corev1.PersistentVolumeClaim:
		if o.Spec.VolumeAttributesClassName != nil {
			return "spec." + class
		}
	case *corev1.PersistentVolume:
		if o.Spec.VolumeAttributesClassName != nil {
			return "spec." + class
		} else if o.Spec.Local != nil && o.Spec.Local.FSType != nil {
			return "spec.local.fsType"
		}
	case *appsv1.StatefulSet:
		if o.Spec.Template.Spec.Hostname != "" {
			return "spec.template.spec.hostname"
		}
		if slices.ContainsFunc(o.Spec.VolumeClaimTemplates, func(c corev1.PersistentVolumeClaim) bool {
			m := c.ObjectMeta
			m.Name = ""
			m.Namespace = ""
			m.CreationTimestamp = metav1.Time{}
			m.Labels = nil
			m.Annotations = nil
			m.OwnerReferences = nil
			m.Finalizers = nil
			return c.Spec.VolumeAttributesClassName != nil || !schema.SameJSON(m, metav1.ObjectMeta{})
		}) {
			return "an ignored field in spec.volumeClaimTemplates"
		}
	}
	return ""
}
