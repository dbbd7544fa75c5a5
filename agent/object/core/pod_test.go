package core

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

func TestPodRevisionColumn(t *testing.T) {
	for label, value := range map[string]string{LabelTemplateHash: "7wb2hlbkjh", appsv1.ControllerRevisionHashLabelKey: "my-db-7wb2hlbkjh"} {
		p := &corev1.Pod{}
		p.Labels = map[string]string{label: value}
		for _, c := range podColumns {
			if c.Name == "REVISION" && c.Cell(p, nil) != "7wb2hlbkjh" {
				t.Errorf("label %s: got revision %q, want 7wb2hlbkjh", label, c.Cell(p, nil))
			}
		}
	}
}
