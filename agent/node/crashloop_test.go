package node

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
)

func TestCrashLoopKeepsItsStart(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{Name: "c"}}}}
	now := t0
	var attempts []container.Status // newest first

	reportedStart := func(ready bool) time.Time {
		pod.Status = podStatus(view{pod: pod, statuses: attempts, now: now, health: map[string]health{"c": {started: true, ready: ready}}})
		return core.PodCondition(pod, core.PodCrashing).LastTransitionTime.Time
	}
	start := func() {
		next := container.Status{ID: container.ID{Pod: "p", Name: "c", Attempt: len(attempts)}, State: container.Running, StartedAt: now, Labels: map[string]string{}}
		if len(attempts) > 0 {
			labelStreakOf(next.Labels, nextStep(kubernetesBackoff, attempts))
		}
		attempts = append([]container.Status{next}, attempts...)
	}
	crashAfter := func(d time.Duration) {
		now = now.Add(d)
		attempts[0].State = container.Exited
		attempts[0].ExitCode = 1
		attempts[0].FinishedAt = now
	}

	first := t0.Add(5 * time.Second)
	for i := range 4 {
		start()
		if got := reportedStart(true); !got.IsZero() {
			t.Errorf("attempt %d is ready, but the Pod is crashing since %v", i, got)
		}
		crashAfter(5 * time.Second)
		if got := reportedStart(false); !got.Equal(first) {
			t.Errorf("after attempt %d, the Pod is crashing since %v, want %v", i, got, first)
		}
	}

	start()
	if got := reportedStart(false); !got.Equal(first) {
		t.Errorf("before the next attempt is ready, the Pod is crashing since %v, want %v", got, first)
	}

	reportedStart(true)
	crashAfter(time.Hour)
	if got := reportedStart(false); !got.Equal(now) {
		t.Errorf("after a stable run, the Pod is crashing since %v, want %v", got, now)
	}
}
