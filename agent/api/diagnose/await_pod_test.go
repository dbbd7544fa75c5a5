package diagnose

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
)

func TestPodProgress(t *testing.T) {
	running := corev1.ContainerStatus{Name: "b", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	terminated := func(code int32) corev1.ContainerStatus {
		return corev1.ContainerStatus{Name: "a", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: "Error"}}}
	}
	starting := corev1.ContainerStatus{Name: "b", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ContainerCreating"}}}
	for name, tt := range map[string]struct {
		policy   corev1.RestartPolicy
		statuses []corev1.ContainerStatus
		done     bool
		exit     int32
	}{
		"completed, restart never":            {corev1.RestartPolicyNever, []corev1.ContainerStatus{terminated(0), running}, true, 0},
		"completed, restart on failure":       {corev1.RestartPolicyOnFailure, []corev1.ContainerStatus{terminated(0), running}, true, 0},
		"completed, restart always":           {corev1.RestartPolicyAlways, []corev1.ContainerStatus{terminated(0), running}, false, 0},
		"completed, other container starting": {corev1.RestartPolicyNever, []corev1.ContainerStatus{terminated(0), starting}, false, 0},
		"failed, restart never":               {corev1.RestartPolicyNever, []corev1.ContainerStatus{terminated(1), running}, true, backend.ExitFailed},
		"failed, restart on failure":          {corev1.RestartPolicyOnFailure, []corev1.ContainerStatus{terminated(1), running}, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default"}}
			p.Spec = corev1.PodSpec{RestartPolicy: tt.policy, Containers: []corev1.Container{{Name: "a"}, {Name: "b"}}}
			p.Status = corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: tt.statuses, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}}}
			if got := podProgress(p); got.Done != tt.done || got.ExitCode != tt.exit {
				t.Errorf("got done %t with exit code %d (%s), want %t with %d", got.Done, got.ExitCode, got.Error, tt.done, tt.exit)
			}
		})
	}
}

func TestUnprobedPodMustKeepRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "a"}}}}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		start := func(restarts int32) {
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{
				Name: "a", Ready: true, RestartCount: restarts, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}},
			}}
		}
		l := &settling{}
		check := func(step string, done bool, recheck time.Duration) {
			t.Helper()
			s := podProgress(p)
			l.delay(&s)
			if s.Done != done || s.recheck != recheck {
				t.Errorf("%s: got done %t, recheck %s; want %t, %s", step, s.Done, s.recheck, done, recheck)
			}
		}
		start(0)
		check("just started", false, object.SettleTime)
		time.Sleep(object.SettleTime / 2)
		start(1)
		check("restarted", false, object.SettleTime)
		time.Sleep(object.SettleTime)
		check("settled", true, 0)
		time.Sleep(time.Minute)
		l = &settling{}
		check("new wait on a long-running Pod", true, 0)
		start(2)
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
		check("with a probe", true, 0)
	})
}

func TestOnlyProbedPodIsReportedReady(t *testing.T) {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p"}, Spec: corev1.PodSpec{NodeName: "n3", Containers: []corev1.Container{{Name: "a"}}}}
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	if got := podNotes(p); len(got) != 1 || got[0] != "pod/p is running on n3" {
		t.Errorf("without a probe: podNotes() = %q, want the Pod reported as running", got)
	}
	p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
	if got := podNotes(p); len(got) != 1 || got[0] != "pod/p is ready on n3" {
		t.Errorf("with a probe: podNotes() = %q, want the Pod reported as ready", got)
	}
}

func TestStalledWaitEnds(t *testing.T) {
	for name, tt := range map[string]struct {
		progress Progress
		after    time.Duration // 0 if the wait continues
		exit     int32
	}{
		"missing ConfigMap":        {Progress{Missing: "no ConfigMap"}, missingConfigTimeout, backend.ExitPending},
		"old Pods after scaling":   {Progress{stopping: 2, mayEndEarly: true}, stoppingTimeout, 0},
		"old Pods after a rollout": {Progress{stopping: 2}, 0, 0},
		"new Pods":                 {Progress{}, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				stall := &stallDetector{}
				for time.Since(start) < time.Minute {
					s := tt.progress
					stall.check(&s)
					if s.Done {
						if took := time.Since(start); took != tt.after || s.ExitCode != tt.exit {
							t.Errorf("ended after %s with exit code %d, want %s and %d", took, s.ExitCode, tt.after, tt.exit)
						}
						return
					}
					time.Sleep(max(s.recheck, time.Second/10))
				}
				if tt.after != 0 {
					t.Error("the wait did not end")
				}
			})
		})
	}
}

func TestStallTimerResets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stall := &stallDetector{}
		for i, missing := range []string{"no ConfigMap a", "", "no ConfigMap a", "no Secret b"} {
			s := Progress{Missing: missing}
			stall.check(&s)
			if s.Done {
				t.Errorf("the wait ended at step %d, want each change of reason to reset the timer", i)
			}
			time.Sleep(missingConfigTimeout - time.Second)
		}
	})
}
