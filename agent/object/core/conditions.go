package core

import (
	corev1 "k8s.io/api/core/v1"
)

// PodCondition returns the Pod's condition of type t, or the zero value.
func PodCondition(p *corev1.Pod, t corev1.PodConditionType) corev1.PodCondition {
	for i := range p.Status.Conditions {
		if p.Status.Conditions[i].Type == t {
			return p.Status.Conditions[i]
		}
	}
	return corev1.PodCondition{}
}

// NodeCondition returns the Node's condition of type t, or the zero value.
func NodeCondition(n *corev1.Node, t corev1.NodeConditionType) corev1.NodeCondition {
	for i := range n.Status.Conditions {
		if n.Status.Conditions[i].Type == t {
			return n.Status.Conditions[i]
		}
	}
	return corev1.NodeCondition{}
}

// PodReady reports whether a Pod is ready and not being deleted.
func PodReady(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && PodCondition(p, corev1.PodReady).Status == corev1.ConditionTrue
}

// PodFinished reports whether a Pod has succeeded or failed.
func PodFinished(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}
