package apps

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// StatefulSetProgressing is the condition of a StatefulSet that runs an earlier revision than its
// template asks for: that one failed, by the reason [ReasonRolledBack], or fits nowhere, by [ReasonNoRoom].
const StatefulSetProgressing appsv1.StatefulSetConditionType = "Progressing"

// ReasonNoRoom says that a healthy Pod is not replaced, as no node would take its successor.
const ReasonNoRoom = "NoRoomForReplacement"

// HeldUpdate says why a healthy Pod of a StatefulSet is not replaced, "" if nothing is in the way.
func HeldUpdate(s *appsv1.StatefulSet) string { return notProgressing(s, ReasonNoRoom) }

// RolledBack says why a StatefulSet runs an earlier revision than its template asks for, "" if it
// does not.
func RolledBack(s *appsv1.StatefulSet) string { return notProgressing(s, ReasonRolledBack) }

func notProgressing(s *appsv1.StatefulSet, reason string) string {
	for _, c := range s.Status.Conditions {
		if c.Type == StatefulSetProgressing && c.Reason == reason && s.Status.ObservedGeneration >= s.Generation {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

// StatefulSetReplicaFailure is the condition of a StatefulSet that lacks a claim which its namespace does
// not allow, as ReplicaSets of Kubernetes have it.
const StatefulSetReplicaFailure appsv1.StatefulSetConditionType = "ReplicaFailure"

// ForbiddenClaim says which claim a StatefulSet lacks, and why, "" if it lacks none.
func ForbiddenClaim(s *appsv1.StatefulSet) string {
	for _, c := range s.Status.Conditions {
		if c.Type == StatefulSetReplicaFailure {
			return kind.OneLine(c.Message)
		}
	}
	return ""
}

// runningSpec returns the Pod spec that a workload runs: that of the Revision it was rolled back
// to, or else its template's.
func runningSpec(workload kind.Object, template *corev1.PodTemplateSpec, opt *kind.TableOptions) *corev1.PodSpec {
	if target := kind.Noted[RollbackTarget](workload, AnnotationRollbackTarget); target != nil && opt.RevisionSpec != nil {
		if spec := opt.RevisionSpec(workload.GetNamespace(), target.Revision); spec != nil {
			return spec
		}
	}
	return &template.Spec
}
