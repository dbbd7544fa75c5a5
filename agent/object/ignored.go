package object

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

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
