package containerspec

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
)

// dockerRestartPolicy returns a container's policy and its number of restarts, or 0 if it has no limit.
func dockerRestartPolicy(pod *corev1.Pod, name string) (policy string, limit int) {
	policy, count, _ := strings.Cut(pod.Annotations[object.AnnotationRestart+name], ":")
	if n, err := strconv.Atoi(count); err == nil {
		limit = n
	}
	return policy, limit
}

// LimitsRestarts reports whether a failing container may run out of restarts, because of its Docker
// restart policy or because it can belong to a Job.
func LimitsRestarts(pod *corev1.Pod, name string) bool {
	_, limit := dockerRestartPolicy(pod, name)
	return limit > 0 || pod.Spec.RestartPolicy != corev1.RestartPolicyAlways
}

// StaysStopped reports whether a container's Docker restart policy prevents a restart after its
// attempt last has exited. The Pod of such a container remains in the Running phase.
func StaysStopped(pod *corev1.Pod, m Member, last container.Status) bool {
	if last.State != container.Exited || m.Role != RoleApp || pod.Spec.RestartPolicy != corev1.RestartPolicyAlways {
		return false
	}

	policy, limit := dockerRestartPolicy(pod, m.Name)
	if last.Stale {
		return policy == "no" || policy == "on-failure" && hadFinished(pod, last)
	}
	if last.Interrupted || last.LeaseLost || last.ExitCode < 0 { // it has not exited by itself
		return false
	}

	switch policy {
	case "no":
		return true
	case "on-failure":
		return last.ExitCode == 0 || limit > 0 && last.ID.Attempt >= limit
	default:
		return false
	}
}

// hadFinished reports whether an attempt from before a reboot was already left stopped. Its exit code does
// not show that: a server may exit with 0 when the host shuts down while no agent runs.
func hadFinished(pod *corev1.Pod, last container.Status) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return s.Name == last.ID.Name && int(s.RestartCount) == last.ID.Attempt && s.State.Terminated != nil
	})
}

// AllStopped reports whether StaysStopped holds for all containers of a Pod.
func AllStopped(pod *corev1.Pod, statuses []container.Status) bool {
	return !slices.ContainsFunc(Members(pod), func(m Member) bool {
		attempts := Attempts(m.Name, statuses)
		return m.Role != RoleInit && (len(attempts) == 0 || !StaysStopped(pod, m, attempts[0]))
	})
}
