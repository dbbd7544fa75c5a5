package batch

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

func TestCronJobReportsStalledRuns(t *testing.T) {
	runs := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	missing := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff", Message: "no such image"}}
	pod := func(name string, created int64, work corev1.ContainerState) *corev1.Pod {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: metav1.Unix(created, 0)}, Spec: corev1.PodSpec{NodeName: "n1"}}
		p.Status = corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{
			{Name: "work", State: work, Ready: work.Running != nil}, {Name: "proxy", State: runs, Ready: true},
		}}
		return p
	}
	const held = "b-1: container work has finished, but the Job is waiting for proxy, which is still running"
	running := CronRun{Job: "b"}
	for name, tt := range map[string]struct {
		suspended bool
		runs      []CronRun
		pods      []*corev1.Pod
		want      string
	}{
		"healthy":            {runs: []CronRun{running}, pods: []*corev1.Pod{pod("b-1", 1, runs)}},
		"Pods pile up":       {runs: []CronRun{running}, pods: []*corev1.Pod{pod("b-4", 4, runs), pod("b-3", 3, ended), pod("b-1", 1, ended), pod("b-2", 2, ended)}, want: held + " (and 2 more Pods)"},
		"later runs delayed": {runs: []CronRun{{Missed: 2, Why: "b was still running"}, running}, pods: []*corev1.Pod{pod("b-1", 1, ended)}, want: held},
		"it was suspended":   {suspended: true, runs: []CronRun{running}, pods: []*corev1.Pod{pod("b-1", 1, ended)}, want: held},
		"manual run":         {runs: []CronRun{{Job: "b", ByHand: true}}, pods: []*corev1.Pod{pod("b-1", 1, ended)}, want: held},
		"missing image":      {runs: []CronRun{running}, pods: []*corev1.Pod{pod("b-1", 1, missing)}, want: "no such image"},
	} {
		t.Run(name, func(t *testing.T) {
			c := &batchv1.CronJob{Spec: batchv1.CronJobSpec{Schedule: "* * * * *", Suspend: &tt.suspended}}
			SetCronRecord(c, CronRecord{Runs: tt.runs})
			status := strings.Join(cronJobHealth(c, func() []*corev1.Pod { return tt.pods }).Problems, "; ")
			if !strings.Contains(status, tt.want) || tt.want == "" && status != "" {
				t.Errorf("status = %q, want %q", status, tt.want)
			}
			e := &kind.Explanation{Object: "cronjob/b", Now: time.Unix(100, 0)}
			explainCronJob(e, c, fakeFacts{all: tt.pods})
			text := strings.Join(strings.Fields(e.String()), " ")
			if !strings.Contains(text, tt.want) || strings.Contains(text, "No problems found") != (tt.want == "") {
				t.Errorf("explain = %q, want %q", text, tt.want)
			}
			if strings.Contains(text, sidecarAdvice) != strings.HasPrefix(tt.want, held) {
				t.Errorf("explain has the wrong advice: %s", text)
			}
		})
	}
}
