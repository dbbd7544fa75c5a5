package node

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
)

func composePod(annotations map[string]string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Annotations: annotations},
		Spec:       corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{Name: "c"}}},
	}
}

func TestDockerRestartPolicies(t *testing.T) {
	t.Parallel()
	const restarts, succeeded, failed = "ContainersNotReady", "", object.ReasonStopped // reasons of Ready
	for name, tt := range map[string]struct {
		policy  string
		attempt int
		last    container.Status
		want    string
	}{
		"always":                  {want: restarts},
		"no, success":             {policy: "no", want: succeeded},
		"no, failure":             {policy: "no", last: container.Status{ExitCode: 1}, want: failed},
		"no, reboot":              {policy: "no", last: container.Status{Stale: true, ExitCode: -1}, want: failed},
		"no, resize":              {policy: "no", last: container.Status{Interrupted: true}, want: restarts},
		"on-failure, reboot":      {policy: "on-failure", last: container.Status{Stale: true}, want: restarts},
		"no, lost lease":          {policy: "no", last: container.Status{ExitCode: 137, LeaseLost: true}, want: restarts},
		"on-failure, success":     {policy: "on-failure", want: succeeded},
		"on-failure, failure":     {policy: "on-failure", attempt: 9, last: container.Status{ExitCode: 1}, want: restarts},
		"on-failure, below limit": {policy: "on-failure:2", attempt: 1, last: container.Status{ExitCode: 1}, want: restarts},
		"on-failure, at limit":    {policy: "on-failure:2", attempt: 2, last: container.Status{ExitCode: 1}, want: failed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tt.last.ID = container.ID{Pod: "p", Name: "c", Attempt: tt.attempt}
			tt.last.State = container.Exited
			pod := composePod(map[string]string{"compose.skein.dev/restart.c": tt.policy})
			pod.Status = podStatus(view{pod: pod, statuses: []container.Status{tt.last}, podIP: "10.0.0.1"})
			if got := core.PodCondition(pod, corev1.PodReady).Reason; got != tt.want || pod.Status.Phase != corev1.PodRunning {
				t.Errorf("phase %s, Ready has the reason %q; want Running, %q", pod.Status.Phase, got, tt.want)
			}
			if stopped := tt.want != restarts; stopped != (pod.Status.PodIP == "") || stopped != (pod.Status.ContainerStatuses[0].State.Terminated != nil) {
				t.Errorf("status = %+v; want no Pod IP and a terminated container if and only if stopped (stopped: %v)", pod.Status, stopped)
			}
		})
	}
}

func TestFinishedServiceStaysStoppedAfterReboot(t *testing.T) {
	t.Parallel()
	for interrupted, wantStopped := range map[bool]bool{false: true, true: false} {
		pod := composePod(map[string]string{"compose.skein.dev/restart.c": "on-failure"})
		last := container.Status{ID: container.ID{Pod: "p", Name: "c"}, State: container.Exited, Interrupted: interrupted}
		pod.Status = podStatus(view{pod: pod, statuses: []container.Status{last}})

		last.Stale = true
		for boot := range 2 {
			pod.Status = podStatus(view{pod: pod, statuses: []container.Status{last}})
			if stopped := pod.Status.ContainerStatuses[0].State.Terminated != nil; stopped != wantStopped {
				t.Errorf("interrupted = %v, boot %d: stopped = %v", interrupted, boot, stopped)
			}
		}
	}
}

func TestOnlyComposeServicesShareTheirRootFileSystem(t *testing.T) {
	t.Parallel()
	first := container.ID{Pod: "p", Name: "c"}
	second := container.ID{Pod: "p", Name: "c", Attempt: 1}
	plain, service := composePod(nil), composePod(map[string]string{object.AnnotationImageDigests: "{}"})
	if rootKey(plain, first, "a") == rootKey(plain, second, "a") {
		t.Error("the attempts of a plain container share a root file system")
	}
	if rootKey(service, first, "a") != rootKey(service, second, "a") || rootKey(service, first, "a") == rootKey(service, second, "b") {
		t.Error("the attempts of a Compose service must share a root file system if and only if they have the same image")
	}
}
