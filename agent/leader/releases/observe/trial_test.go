package observe

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
)

func TestExitOfSidecarCounts(t *testing.T) {
	exit := func(code int32) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code}}
	}
	pod := &corev1.Pod{Status: corev1.PodStatus{
		InitContainerStatuses: []corev1.ContainerStatus{{Name: "vpn", RestartCount: 1, LastTerminationState: exit(1)}},
		ContainerStatuses:     []corev1.ContainerStatus{{Name: "setup", State: exit(0)}},
	}}

	var s judge.Service
	addExits(&s, pod, time.Now())
	if s.Exits != 2 || !strings.Contains(s.LastExit, "vpn") {
		t.Errorf("got %d exits and %q, want two of the container vpn", s.Exits, s.LastExit)
	}
}
