package containerspec

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/container"
)

// annotationRestart, followed by a container's name, holds the Docker restart policy of a Compose
// service: "no", "on-failure" or "on-failure:N". Kubernetes' restartPolicy cannot express these
// policies, because a Deployment replaces a Pod that has finished.
const annotationRestart = "compose.skein.dev/restart."

// dockerRestartPolicy returns a container's policy and its number of restarts, or 0 if it has no limit.
func dockerRestartPolicy(pod *corev1.Pod, name string) (policy string, limit int) {
	policy, count, _ := strings.Cut(pod.Annotations[annotationRestart+name], ":")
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
	// The policy applies only if the container exited by itself, not if the node stopped it or
	// rebooted.
	if last.State != container.Exited || last.Stale || last.Interrupted || last.LeaseLost || last.ExitCode < 0 {
		return false
	}
	if m.Role != RoleApp || pod.Spec.RestartPolicy != corev1.RestartPolicyAlways {
		return false
	}
	switch policy, limit := dockerRestartPolicy(pod, m.Name); policy {
	case "no":
		return true
	case "on-failure":
		return last.ExitCode == 0 || limit > 0 && last.ID.Attempt >= limit
	default:
		return false
	}
}

// AllStopped reports whether StaysStopped holds for all containers of a Pod.
func AllStopped(pod *corev1.Pod, statuses []container.Status) bool {
	return !slices.ContainsFunc(Members(pod), func(m Member) bool {
		attempts := Attempts(m.Name, statuses)
		return m.Role != RoleInit && (len(attempts) == 0 || !StaysStopped(pod, m, attempts[0]))
	})
}
