package node

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// exitsFourTimes is a program that exits until its database is back. It then runs for 15 s, and
// exits once more.
func exitsFourTimes(spec container.Spec) containertest.Process {
	switch {
	case spec.ID.Attempt < 4:
		return containertest.Process{Runs: 100 * time.Millisecond, Code: 1}
	case spec.ID.Attempt == 4:
		return containertest.Process{Runs: 15 * time.Second, Code: 1}
	}
	return containertest.Process{Runs: containertest.Forever}
}

func asComposeService(pod *corev1.Pod) {
	pod.Annotations = map[string]string{object.AnnotationImageDigests: "{}"}
}

func TestComposeServiceRestartsWithDockersDelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, exitsFourTimes)
		defer w.run()()
		w.putObject(newPod("a", asComposeService))

		// The delays are 0, 0.2, 0.4 and 0.8 s, so attempt 4 runs from 1.8 to 16.8 s.
		advance(1500 * time.Millisecond)
		if got := w.running("a"); len(got) != 0 {
			t.Errorf("after 1.5 s: %v is running, want a backoff", got)
		}
		advance(time.Second)
		if got := w.running("a"); len(got) != 1 || got[0].ID.Attempt != 4 {
			t.Errorf("after 2.5 s: %v is running, want attempt 4", got)
		}
		advance(15 * time.Second)
		if got := w.running("a"); len(got) != 1 || got[0].ID.Attempt != 5 {
			t.Errorf("after 17.5 s: %v is running, want attempt 5, because a long run resets the backoff", got)
		}
	})
}

func TestComposeServiceBacksOffAfterRepeatedLateCrashes(t *testing.T) {
	for name, tt := range map[string]struct {
		runs       time.Duration
		code       int
		wantStreak int
	}{
		"crashes every 15 s":        {15 * time.Second, 1, 9},
		"crashes every ten minutes": {10 * time.Minute, 1, 1},
		"completes every 15 s":      {15 * time.Second, 0, 1},
	} {
		attempts := []container.Status{exitedAttempt(7, 7, tt.runs, tt.code), exitedAttempt(8, 8, tt.runs, tt.code)}
		got := planContainer(dockerBackoff, func(container.Status) bool { return true }, attempts, false, t0, t0)
		if got.streak != tt.wantStreak {
			t.Errorf("%s: streak = %d, want %d", name, got.streak, tt.wantStreak)
		}
	}
}

func TestLimitedRestartsKeepKubernetesDelays(t *testing.T) {
	for name, limit := range map[string]func(*corev1.Pod){
		"on-failure:9": func(pod *corev1.Pod) { pod.Annotations["compose.skein.dev/restart.c"] = "on-failure:9" },
		"Job":          func(pod *corev1.Pod) { pod.Spec.RestartPolicy = corev1.RestartPolicyOnFailure },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, exitsFourTimes)
				defer w.run()()
				w.putObject(newPod("a", asComposeService, limit))

				advance(5 * time.Second)
				if got := w.get("a").Status.ContainerStatuses[0].RestartCount; got != 1 {
					t.Errorf("got %d restarts after 5 s, want 1", got)
				}
			})
		})
	}
}
