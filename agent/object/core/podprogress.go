package core

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// podProgress reports done once a Pod is ready or has succeeded, and a failure if neither can
// happen any more.
func podProgress(p *corev1.Pod, _ []*corev1.Pod) kind.Progress {
	out := kind.Progress{Summary: string(p.Status.Phase)}
	switch {
	case PodReady(p), p.Status.Phase == corev1.PodSucceeded:
		out.Done = true
	case p.Status.Phase == corev1.PodFailed:
		out.Failure = WhyNotReady(p)
	case p.DeletionTimestamp != nil:
	case p.Spec.RestartPolicy == corev1.RestartPolicyNever && slices.ContainsFunc(p.Status.ContainerStatuses, hasFailed):
		out.Failure = WhyNotReady(p) // other containers may keep running, but the Pod will never be ready
	default:
		out.Done = completed(p)
	}
	return out
}

func hasFailed(s corev1.ContainerStatus) bool {
	return s.State.Terminated != nil && s.State.Terminated.ExitCode != 0
}

// completed reports whether each of a Pod's containers is either ready or has succeeded and will
// not restart. Kubernetes reports such a Pod as not ready.
func completed(p *corev1.Pod) bool {
	if len(p.Status.ContainerStatuses) < len(p.Spec.Containers) || p.Spec.RestartPolicy != corev1.RestartPolicyNever && p.Spec.RestartPolicy != corev1.RestartPolicyOnFailure {
		return false
	}
	return !slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return !s.Ready && (s.State.Terminated == nil || s.State.Terminated.ExitCode != 0)
	})
}
