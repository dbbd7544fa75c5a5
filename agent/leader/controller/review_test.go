package controller

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/quota"
)

func TestRestoreDropsPinsOfChangedImages(t *testing.T) {
	t.Parallel()
	digest := "sha256:" + strings.Repeat("a", 64)
	draft := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "kept", Image: "a"}, {Name: "changed", Image: "b"}}}}
	kind.SetJSONAnnotation(draft, object.AnnotationImages, map[string]string{"kept": digest, "changed": digest, "added": digest})
	pod := draft.DeepCopy()
	pod.Spec.Containers[1].Image = "mirror/b"
	pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: "added", Image: "c"})
	restore(pod, draft)
	if diff := cmp.Diff(map[string]string{"kept": digest}, object.Pins(pod.Annotations)); diff != "" {
		t.Errorf("pins (-want +got):\n%s", diff)
	}
}

func TestLimitRangeKeepsMutatedResources(t *testing.T) {
	t.Parallel()
	ranges := []*corev1.LimitRange{{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{
		Type: corev1.LimitTypeContainer, Default: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")},
	}}}}}
	ranges[0].Name = "defaults"
	draft := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "a"}}}}
	quota.SetLimits(draft, ranges)
	pod := draft.DeepCopy()
	pod.Spec.Containers[0].Resources.Limits[corev1.ResourceMemory] = resource.MustParse("1Gi")
	restore(pod, draft)
	quota.SetLimits(pod, ranges)
	if got := pod.Spec.Containers[0].Resources.Limits.Memory().String(); got != "1Gi" {
		t.Errorf("memory limit = %s, want 1Gi", got)
	}
}
