package node

import (
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/runtime/container"
)

var t0 = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// exitedAttempt returns an attempt that exited with code after the given time.
func exitedAttempt(attempt, streak int, lasted time.Duration, code int) container.Status {
	return container.Status{
		ID: container.ID{Pod: "p", Name: "c", Attempt: attempt}, State: container.Exited,
		StartedAt: t0.Add(-lasted), FinishedAt: t0, ExitCode: code,
		Labels: map[string]string{labelStreak: strconv.Itoa(streak)},
	}
}

func runningAttempt(attempt int) container.Status {
	return container.Status{ID: container.ID{Pod: "p", Name: "c", Attempt: attempt}, State: container.Running, PID: 7, StartedAt: t0}
}

func TestPlanContainer(t *testing.T) {
	always := corev1.RestartPolicyAlways
	onFailure := corev1.RestartPolicyOnFailure
	never := corev1.RestartPolicyNever
	tests := map[string]struct {
		policy    corev1.RestartPolicy
		attempts  []container.Status
		unhealthy bool
		after     time.Duration
		want      step
	}{
		"starts a new container":              {policy: always, want: step{kind: doStart}},
		"keeps a running container":           {policy: always, attempts: []container.Status{runningAttempt(0)}, want: step{}},
		"restarts after a failed probe":       {policy: always, attempts: []container.Status{runningAttempt(3)}, unhealthy: true, want: step{kind: doRestart, attempt: 3}},
		"first restart is immediate":          {policy: always, attempts: []container.Status{exitedAttempt(0, 0, time.Second, 1)}, want: step{kind: doStart, attempt: 1, streak: 1, at: t0}},
		"second restart backs off":            {policy: always, attempts: []container.Status{exitedAttempt(1, 1, time.Second, 1)}, want: step{kind: doWait, attempt: 2, streak: 2, at: t0.Add(10 * time.Second)}},
		"starts after the backoff":            {policy: always, attempts: []container.Status{exitedAttempt(1, 1, time.Second, 1)}, after: 10 * time.Second, want: step{kind: doStart, attempt: 2, streak: 2, at: t0.Add(10 * time.Second)}},
		"doubles the backoff":                 {policy: always, attempts: []container.Status{exitedAttempt(3, 3, time.Second, 0)}, want: step{kind: doWait, attempt: 4, streak: 4, at: t0.Add(40 * time.Second)}},
		"caps the backoff":                    {policy: always, attempts: []container.Status{exitedAttempt(30, 30, time.Second, 0)}, want: step{kind: doWait, attempt: 31, streak: 31, at: t0.Add(300 * time.Second)}},
		"resets the backoff after a long run": {policy: always, attempts: []container.Status{exitedAttempt(9, 9, 10*time.Minute, 0)}, want: step{kind: doStart, attempt: 10, streak: 1, at: t0}},
		"does not restart a success":          {policy: onFailure, attempts: []container.Status{exitedAttempt(0, 0, time.Second, 0)}, want: step{}},
		"restarts a failure":                  {policy: onFailure, attempts: []container.Status{exitedAttempt(0, 0, time.Second, 2)}, want: step{kind: doStart, attempt: 1, streak: 1, at: t0}},
		"restarts after an unknown exit code": {policy: onFailure, attempts: []container.Status{exitedAttempt(0, 0, time.Second, -1)}, want: step{kind: doStart, attempt: 1, streak: 1, at: t0}},
		"never restarts":                      {policy: never, attempts: []container.Status{exitedAttempt(0, 0, time.Second, 2)}, want: step{}},
		"drops all but two attempts":          {policy: always, attempts: []container.Status{exitedAttempt(1, 0, 0, 1), runningAttempt(3), exitedAttempt(2, 0, 0, 1), exitedAttempt(0, 0, 0, 1)}, want: step{attempt: 3, remove: []container.ID{{Pod: "p", Name: "c", Attempt: 1}, {Pod: "p", Name: "c", Attempt: 0}}}},
		"attempt order does not matter":       {policy: always, attempts: []container.Status{exitedAttempt(0, 0, 0, 0), exitedAttempt(1, 1, time.Hour, 0)}, want: step{kind: doStart, attempt: 2, streak: 1, at: t0}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: tt.policy, Containers: []corev1.Container{{Name: "c"}}}}
			shouldRestart := func(last container.Status) bool {
				return containerspec.Restarts(pod, containerspec.Members(pod)[0], last)
			}
			got := planContainer(kubernetesBackoff, shouldRestart, tt.attempts, tt.unhealthy, t0, t0.Add(tt.after))
			if diff := cmp.Diff(tt.want, got, cmp.AllowUnexported(step{}), cmpopts.IgnoreFields(step{}, "streakStart")); diff != "" {
				t.Errorf("planContainer (-want +got):\n%s", diff)
			}
		})
	}
}

func TestBackoffGrowsAndIsBounded(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		n := rapid.IntRange(0, 10_000).Draw(t, "n")
		a, b := kubernetesBackoff.delay(n), kubernetesBackoff.delay(n+1)
		if a > b || b > backoffMax {
			t.Fatalf("delay(%d) = %s, delay(%d) = %s; want a non-decreasing delay of at most backoffMax", n, a, n+1, b)
		}
	})
}
