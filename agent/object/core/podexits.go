package core

import (
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// SettleTime is how long a container without a probe must run before its Pod counts as available.
// Such a container is ready as soon as it starts, and a broken container often exits immediately
// after starting.
const SettleTime = time.Second

// AnnotationExcusedExits records the exits that do not count as crashes, because the node or an
// expired lease caused them. It is a JSON object that maps each container name to the container's
// exit count at the last such exit. The annotation is needed because a container status only has
// the latest exit.
const AnnotationExcusedExits = "skein.dev/excused"

// ExcuseExits updates AnnotationExcusedExits from a Pod's status.
func ExcuseExits(p *corev1.Pod) {
	before := excusedExits(p)
	updated := maps.Clone(before)
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range list {
			if n, last := exitCount(&list[i]); last != nil && (last.Reason == "Unknown" || last.Reason == ReasonLeaseLost) {
				if updated == nil {
					updated = map[string]int{}
				}
				updated[list[i].Name] = n
			}
		}
	}
	if !maps.Equal(before, updated) {
		kind.SetJSONAnnotation(p, AnnotationExcusedExits, updated)
	}
}

func excusedExits(p *corev1.Pod) map[string]int {
	if m := kind.JSONAnnotation[map[string]int](p, AnnotationExcusedExits); m != nil {
		return *m
	}
	return nil
}

// OwnExits returns how often a container has exited on its own since the last exit that was caused
// by its node or by an expired lease.
func OwnExits(p *corev1.Pod, s *corev1.ContainerStatus) int {
	n, last := exitCount(s)
	if last == nil || last.Reason == "Unknown" || last.Reason == ReasonLeaseLost {
		return 0
	}
	return max(0, n-excusedExits(p)[s.Name])
}

// exitCount returns a container's number of exits and its last exit. It returns 0 for a container
// that completed successfully.
func exitCount(s *corev1.ContainerStatus) (n int, last *corev1.ContainerStateTerminated) {
	last = s.LastTerminationState.Terminated
	if t := s.State.Terminated; t != nil {
		if t.ExitCode == 0 {
			return 0, nil
		}
		last = t
	}
	if s.State.Running != nil {
		return int(s.RestartCount), last
	}
	return int(s.RestartCount) + 1, last
}
