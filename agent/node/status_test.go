package node

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

// Clients that wait for a Pod detect a failing probe by the reason, not by the message.
func TestProbeFailingReason(t *testing.T) {
	for why, want := range map[string]string{"": "ContainersNotReady", "503 Service Unavailable": object.ReasonProbeFailing} {
		started := true
		out := &corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{
			Name: "c", Started: &started, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
		}}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}}}
		setConditions(out, view{pod: pod, health: map[string]health{"c": {why: why}}})
		for _, c := range out.Conditions {
			if c.Type == corev1.ContainersReady && c.Reason != want || c.Type == corev1.PodReady && c.Reason != "ContainersNotReady" {
				t.Errorf("probe output %q: %s has reason %s, want %s", why, c.Type, c.Reason, want)
			}
		}
	}
}

func TestReadinessGates(t *testing.T) {
	const gate = "example.test/registered"
	for status, want := range map[corev1.ConditionStatus]bool{"": false, corev1.ConditionFalse: false, corev1.ConditionTrue: true} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}, ReadinessGates: []corev1.PodReadinessGate{{ConditionType: gate}}}}
		if status != "" {
			pod.Status.Conditions = []corev1.PodCondition{{Type: gate, Status: status}}
		}
		out := &corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{Name: "c", Ready: true}}}
		setConditions(out, view{pod: pod})
		got := map[corev1.PodConditionType]bool{}
		for _, c := range out.Conditions {
			got[c.Type] = c.Status == corev1.ConditionTrue
		}
		if got[corev1.PodReady] != want || !got[corev1.ContainersReady] {
			t.Errorf("gate %q: got the conditions %v, want ContainersReady, and Ready to be %t", status, got, want)
		}
	}
}
