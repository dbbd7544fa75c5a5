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

func TestWhenAPodIsAsWanted(t *testing.T) {
	running := corev1.ContainerStatus{Name: "b", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	ended := func(code int32) corev1.ContainerStatus {
		return corev1.ContainerStatus{Name: "a", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: "Error"}}}
	}
	starting := corev1.ContainerStatus{Name: "b", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ContainerCreating"}}}
	for name, tt := range map[string]struct {
		policy corev1.RestartPolicy
		have   []corev1.ContainerStatus
		done   bool
		exit   int32
	}{
		"one has done its work":                  {corev1.RestartPolicyNever, []corev1.ContainerStatus{ended(0), running}, true, 0},
		"and is started again only on failure":   {corev1.RestartPolicyOnFailure, []corev1.ContainerStatus{ended(0), running}, true, 0},
		"and will be started again":              {corev1.RestartPolicyAlways, []corev1.ContainerStatus{ended(0), running}, false, 0},
		"and the other has yet to begin":         {corev1.RestartPolicyNever, []corev1.ContainerStatus{ended(0), starting}, false, 0},
		"one has failed, and nobody starts it":   {corev1.RestartPolicyNever, []corev1.ContainerStatus{ended(1), running}, true, backend.ExitFailed},
		"one has failed, and will run once more": {corev1.RestartPolicyOnFailure, []corev1.ContainerStatus{ended(1), running}, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default"}}
			p.Spec = corev1.PodSpec{RestartPolicy: tt.policy, Containers: []corev1.Container{{Name: "a"}, {Name: "b"}}}
			p.Status = corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: tt.have, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}}}
			if got := podProgress(p); got.Done != tt.done || got.ExitCode != tt.exit {
				t.Errorf("done: %t with exit code %d (%s), want %t with %d", got.Done, got.ExitCode, got.Error, tt.done, tt.exit)
			}
		})
	}
}

func TestAPodThatNoProbeAsksMustLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "a"}}}}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		begin := func(restarts int32) {
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{
				Name: "a", Ready: true, RestartCount: restarts, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}},
			}}
		}
		l := &settling{}
		look := func(what string, done bool, again time.Duration) {
			t.Helper()
			s := podProgress(p)
			if l.delay(&s); s.Done != done || s.recheck != again {
				t.Errorf("%s: done %t, again in %s, want %t and %s", what, s.Done, s.recheck, done, again)
			}
		}
		begin(0)
		look("just begun", false, object.SettlesIn)
		time.Sleep(object.SettlesIn / 2)
		begin(1)
		look("begun again", false, object.SettlesIn)
		time.Sleep(object.SettlesIn)
		look("after a moment", true, 0)
		time.Sleep(time.Minute)
		l = &settling{}
		look("for who comes later", true, 0)
		begin(2)
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
		look("with a probe", true, 0)
	})
}

func TestOnlyAPodThatAProbeAsksIsToldToBeReady(t *testing.T) {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p"}, Spec: corev1.PodSpec{NodeName: "n3", Containers: []corev1.Container{{Name: "a"}}}}
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	if got := podNotes(p); len(got) != 1 || got[0] != "pod/p runs on n3" {
		t.Errorf("without a probe: %q", got)
	}
	p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
	if got := podNotes(p); len(got) != 1 || got[0] != "pod/p is ready on n3" {
		t.Errorf("with a probe: %q", got)
	}
}

func TestAWaitDoesNotLastWhereNothingComesByItself(t *testing.T) {
	for name, tt := range map[string]struct {
		look  Progress
		after time.Duration // 0: it goes on
		exit  int32
	}{
		"for a ConfigMap":              {Progress{Lacks: "no ConfigMap"}, lacksFor, backend.ExitPending},
		"for old Pods, once scaled":    {Progress{stopping: 2, enough: true}, stoppingFor, 0},
		"for old Pods after a rollout": {Progress{stopping: 2}, 0, 0},
		"for new Pods":                 {Progress{}, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, still := time.Now(), &standstill{}
				for time.Since(began) < time.Minute {
					s := tt.look
					if still.judge(&s); s.Done {
						if took := time.Since(began); took != tt.after || s.ExitCode != tt.exit {
							t.Errorf("it ends after %s with %d, want %s and %d", took, s.ExitCode, tt.after, tt.exit)
						}
						return
					}
					time.Sleep(max(s.recheck, time.Second/10))
				}
				if tt.after != 0 {
					t.Error("it goes on")
				}
			})
		})
	}
}

func TestWhatIsMadeInTimeIsWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		still := &standstill{}
		for i, lacks := range []string{"no ConfigMap a", "", "no ConfigMap a", "no Secret b"} {
			s := Progress{Lacks: lacks}
			if still.judge(&s); s.Done {
				t.Errorf("the wait ends at look %d", i)
			}
			time.Sleep(lacksFor - time.Second)
		}
	})
}
