package core

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

func TestPodSpecUpdates(t *testing.T) {
	t.Parallel()
	old := &corev1.PodSpec{
		Containers: []corev1.Container{{Name: "c", Image: "a"}}, ActiveDeadlineSeconds: new(int64(60)),
		Tolerations: []corev1.Toleration{{Key: "a"}}, NodeSelector: map[string]string{"a": "1"},
		SchedulingGates: []corev1.PodSchedulingGate{{Name: "a"}},
	}
	for _, tc := range []struct {
		name    string
		change  func(*corev1.PodSpec)
		allowed bool
	}{
		{"image", func(s *corev1.PodSpec) { s.Containers[0].Image = "b" }, true},
		{"command", func(s *corev1.PodSpec) { s.Containers[0].Command = []string{"b"} }, false},
		{"shorter deadline", func(s *corev1.PodSpec) { *s.ActiveDeadlineSeconds = 1 }, true},
		{"longer deadline", func(s *corev1.PodSpec) { *s.ActiveDeadlineSeconds = 61 }, false},
		{"added toleration", func(s *corev1.PodSpec) { s.Tolerations = append(s.Tolerations, corev1.Toleration{Key: "b"}) }, true},
		{"removed toleration", func(s *corev1.PodSpec) { s.Tolerations = nil }, false},
		{"removed gate", func(s *corev1.PodSpec) { s.SchedulingGates = nil }, true},
		{"other gate", func(s *corev1.PodSpec) { s.SchedulingGates[0].Name = "b" }, false},
		{"narrower selector", func(s *corev1.PodSpec) { s.NodeSelector["b"] = "2" }, true},
		{"other selector", func(s *corev1.PodSpec) { s.NodeSelector["a"] = "2" }, false},
	} {
		next := old.DeepCopy()
		tc.change(next)
		var p schema.Problems
		immutablePodSpec(next, old, &p)
		if (len(p.List) == 0) != tc.allowed {
			t.Errorf("%s: got problems %v, want allowed = %t", tc.name, p.List, tc.allowed)
		}
	}
}
