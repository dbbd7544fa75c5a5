package core

import corev1 "k8s.io/api/core/v1"

// ReasonPrerequisiteMissing is the reason of a Node condition that reports a missing feature of the
// host. The condition's type names the feature, and the condition is absent if the host has the
// feature.
//
// The condition's status is False, as for a failing Ready condition.
const ReasonPrerequisiteMissing = "PrerequisiteMissing"

// NodeMemoryCgroup is False on a node that cannot enforce memory limits.
const NodeMemoryCgroup corev1.NodeConditionType = "MemoryCgroup"

// MissingPrerequisite returns the condition for a missing feature. The message includes the fix.
func MissingPrerequisite(feature, message string) corev1.NodeCondition {
	return corev1.NodeCondition{
		Type: corev1.NodeConditionType(feature), Status: corev1.ConditionFalse, Reason: ReasonPrerequisiteMissing, Message: message,
	}
}

// prerequisiteProblems returns a line for "skein status" for each feature that the node lacks.
func prerequisiteProblems(n *corev1.Node) []string {
	var out []string
	for _, c := range n.Status.Conditions {
		if c.Reason == ReasonPrerequisiteMissing {
			out = append(out, "node "+n.Name+": "+c.Message)
		}
	}
	return out
}
