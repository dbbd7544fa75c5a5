package core

import corev1 "k8s.io/api/core/v1"

// ReasonFailedKillPod is the reason of the Event and of the Ready condition with which a node reports
// that it cannot stop a Pod or remove the Pod's resources.
const ReasonFailedKillPod = "FailedKillPod"

// CleanupFailure returns why the node of a terminating Pod cannot remove it, or "".
func CleanupFailure(p *corev1.Pod) string {
	if c := PodCondition(p, corev1.PodReady); p.DeletionTimestamp != nil && !PodStopped(p) && c.Reason == ReasonFailedKillPod {
		return "node " + p.Spec.NodeName + " cannot remove it and keeps trying: " + FirstLine(c.Message)
	}
	return ""
}
