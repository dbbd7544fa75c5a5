package cache

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestRestartCounts(t *testing.T) {
	exited := func(reason string, restarts int32, running bool) *corev1.Pod {
		s := corev1.ContainerStatus{Name: "main", RestartCount: restarts}
		s.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{Reason: reason, ExitCode: 255}
		if running {
			s.State.Running = &corev1.ContainerStateRunning{}
		}
		return &corev1.Pod{Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{s}}}
	}
	// asInit turns a Pod's containers into init containers or sidecars.
	asInit := func(p *corev1.Pod, policy *corev1.ContainerRestartPolicy) *corev1.Pod {
		p.Spec.InitContainers = []corev1.Container{{Name: "main", RestartPolicy: policy}}
		p.Status.InitContainerStatuses = p.Status.ContainerStatuses
		p.Status.ContainerStatuses = nil
		return p
	}
	done := asInit(exited("Error", 1, false), nil)
	done.Status.InitContainerStatuses[0].State.Terminated = &corev1.ContainerStateTerminated{Reason: "Completed"}
	always := corev1.ContainerRestartPolicyAlways
	for name, tt := range map[string]struct {
		pod         *corev1.Pod
		want        int
		initRetries int
	}{
		"exited once and waiting":  {exited("Error", 0, false), 1, 0},
		"running again":            {exited("Error", 1, true), 1, 0},
		"exited twice":             {exited("Error", 1, false), 2, 0},
		"host went down":           {exited("Unknown", 3, true), 0, 0},
		"lease expired":            {exited("LeaseLost", 3, false), 0, 0},
		"init container succeeded": {done, 0, 0},
		"init container retried":   {asInit(exited("Error", 2, false), nil), 0, 3},
		"crashing sidecar":         {asInit(exited("Error", 2, false), &always), 3, 0},
	} {
		if got, retries := restartCounts(tt.pod); got != tt.want || retries != tt.initRetries {
			t.Errorf("%s: got %d restarts and %d init retries, want %d and %d", name, got, retries, tt.want, tt.initRetries)
		}
	}
}
