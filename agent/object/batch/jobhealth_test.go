package batch

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A proxy sidecar never exits. Status names both containers once the worker has finished, and
// reports nothing before that.
func TestJobHealthNamesLingeringContainer(t *testing.T) {
	j := &batchv1.Job{}
	j.Name = "migrate"
	j.Namespace = "shop"
	runs := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	for name, tt := range map[string]struct {
		worker corev1.ContainerState
		want   string
	}{
		"all running": {runs, ""},
		"worker finished": {ended, "job shop/migrate: migrate-x: container work has finished, but the Job is waiting for " +
			"proxy, which is still running"},
		"finish time known": {
			corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{FinishedAt: metav1.NewTime(time.Now().Add(-200 * time.Minute))}},
			"job shop/migrate: migrate-x: container work finished 3h20m ago, but the Job is waiting " +
				"for proxy, which is still running",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{
				{Name: "work", State: tt.worker, Ready: tt.want == ""}, {Name: "proxy", State: runs, Ready: true},
			}}}
			p.Name = "migrate-x"
			p.Spec.NodeName = "n1"
			if got := strings.Join(jobHealth(j, func() []*corev1.Pod { return []*corev1.Pod{p} }).Problems, "; "); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestJobWithZeroParallelismIsDone(t *testing.T) {
	j := &batchv1.Job{Spec: batchv1.JobSpec{Parallelism: new(int32)}}
	if p := jobProgress(j, nil); !p.Done || !strings.Contains(p.Summary, "parallelism: 0") {
		t.Errorf("got progress %+v, want done", p)
	}
}
