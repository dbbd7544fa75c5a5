package apps

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// StatefulSetProgressing is the condition of a StatefulSet that runs an earlier revision than the
// desired one. The reason is [ReasonRolledBack] if the desired revision failed, or [ReasonNoRoom]
// if a Pod of that revision fits on no node.
const StatefulSetProgressing appsv1.StatefulSetConditionType = "Progressing"

// ReasonNoRoom means that a healthy Pod is kept because its replacement would fit on no node.
const ReasonNoRoom = "NoRoomForReplacement"

// HeldUpdate returns why a healthy StatefulSet Pod is not being replaced, or "" if nothing blocks
// it.
func HeldUpdate(s *appsv1.StatefulSet) string { return notProgressing(s, ReasonNoRoom) }

// RolledBack returns why a StatefulSet was rolled back, or "" if it was not.
func RolledBack(s *appsv1.StatefulSet) string { return notProgressing(s, ReasonRolledBack) }

func notProgressing(s *appsv1.StatefulSet, reason string) string {
	for _, c := range s.Status.Conditions {
		if c.Type == StatefulSetProgressing && c.Reason == reason && s.Status.ObservedGeneration >= s.Generation {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

// StatefulSetReplicaFailure is the condition of a StatefulSet that needs a claim that its namespace
// does not allow. Kubernetes ReplicaSets use the same condition type.
const StatefulSetReplicaFailure appsv1.StatefulSetConditionType = "ReplicaFailure"

// ForbiddenClaim returns which claim a StatefulSet cannot create and why, or "".
func ForbiddenClaim(s *appsv1.StatefulSet) string {
	for _, c := range s.Status.Conditions {
		if c.Type == StatefulSetReplicaFailure {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

// runningSpec returns the Pod spec that a workload runs. After a rollback, that is the spec of the
// restored Revision. Otherwise it is the spec of the workload's template.
func runningSpec(workload kind.Object, template *corev1.PodTemplateSpec, opt *kind.TableOptions) *corev1.PodSpec {
	if target := kind.JSONAnnotation[RollbackTarget](workload, AnnotationRollbackTarget); target != nil && opt.RevisionSpec != nil {
		if spec := opt.RevisionSpec(workload.GetNamespace(), target.Revision); spec != nil {
			return spec
		}
	}
	return &template.Spec
}
