package core

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// reasonPodDeleted marks a deleted Pod that exists only because it has finalizers. A grace period
// of zero cannot serve as the mark: a Pod that must not run twice has one until its node confirms
// that the Pod has stopped.
const reasonPodDeleted = "PodDeleted"

// PodStopped reports whether a deleted Pod exists only because it has finalizers. Nodes and
// controllers treat such a Pod as removed, except that its name is still taken.
func PodStopped(p *corev1.Pod) bool {
	return p.DeletionTimestamp != nil && HasStopMark(p)
}

// HasStopMark reports whether a Pod's status has the condition that [SetPodStopped] sets.
func HasStopMark(p *corev1.Pod) bool {
	return PodCondition(p, corev1.PodReadyToStartContainers).Reason == reasonPodDeleted
}

// SetPodStopped gives a deleted Pod its final status. See [PodStopped].
func SetPodStopped(p *corev1.Pod, now time.Time) {
	stamp := metav1.Time{Time: now.Truncate(time.Second)}
	s := &p.Status
	succeeded := len(s.ContainerStatuses) > 0
	for i := range s.ContainerStatuses {
		c := &s.ContainerStatuses[i]
		c.Ready = false
		if c.State.Terminated == nil {
			started := stamp
			if c.State.Running != nil {
				started = c.State.Running.StartedAt
			}
			c.State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
				ExitCode: 137, Reason: "ContainerStatusUnknown", Message: "the Pod was deleted", StartedAt: started, FinishedAt: stamp,
			}}
		}
		succeeded = succeeded && c.State.Terminated.ExitCode == 0
	}
	if !PodFinished(p) {
		s.Phase = corev1.PodFailed
		if succeeded {
			s.Phase = corev1.PodSucceeded
		}
	}
	for _, t := range []corev1.PodConditionType{corev1.PodReadyToStartContainers, corev1.ContainersReady, corev1.PodReady} {
		s.Conditions = slices.DeleteFunc(s.Conditions, func(c corev1.PodCondition) bool { return c.Type == t })
		s.Conditions = append(s.Conditions, corev1.PodCondition{Type: t, Status: corev1.ConditionFalse, Reason: reasonPodDeleted, LastTransitionTime: stamp})
	}
}
