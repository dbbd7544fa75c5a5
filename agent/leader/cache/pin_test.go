package cache

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestPinTo(t *testing.T) {
	zone := corev1.NodeSelectorRequirement{Key: "zone", Operator: corev1.NodeSelectorOpIn, Values: []string{"a"}}
	arch := corev1.NodeSelectorRequirement{Key: "arch", Operator: corev1.NodeSelectorOpIn, Values: []string{"arm64"}}
	spec := &corev1.PodSpec{Affinity: &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{zone}}, {MatchExpressions: []corev1.NodeSelectorRequirement{arch}}},
	}}}}
	if got := PinnedTo(spec); got != "" {
		t.Errorf("unpinned Pod: PinnedTo = %q, want none", got)
	}
	PinTo(spec, "n1")
	PinTo(spec, "n2")
	if got := PinnedTo(spec); got != "n2" {
		t.Errorf("PinnedTo = %q, want n2", got)
	}
	bare := &corev1.PodSpec{}
	PinTo(bare, "n3")
	if got := PinnedTo(bare); got != "n3" {
		t.Errorf("Pod without affinity: PinnedTo = %q, want n3", got)
	}
	terms := bare.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	terms.NodeSelectorTerms = append(terms.NodeSelectorTerms, corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{zone}})
	if got := PinnedTo(bare); got != "" {
		t.Errorf("Pod with an unpinned term: PinnedTo = %q, want none", got)
	}
}
