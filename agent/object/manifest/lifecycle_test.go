package manifest

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/podspec"
)

func parseFullPod(t *testing.T) *corev1.Pod {
	t.Helper()
	list, err := Parse("whole.yaml", []byte(objecttest.WholePod), "")
	if err != nil {
		t.Fatal(err)
	}
	return list[0].Object.(*corev1.Pod)
}

func TestParseContainerLifecycle(t *testing.T) {
	p := parseFullPod(t)
	app := p.Spec.Containers[0]
	if r := app.RestartPolicyRules; len(r) != 1 || r[0].Action != corev1.ContainerRestartRuleActionRestart || fmt.Sprint(r[0].ExitCodes.Values) != "[42 43]" {
		t.Errorf("got restart rules %+v, want one that restarts on exit codes 42 and 43", r)
	}
	if app.TerminationMessagePath != "/var/why" || *app.Lifecycle.StopSignal != "SIGQUIT" || app.Lifecycle.PostStart.HTTPGet.Path != "/" {
		t.Errorf("got container %+v, want the manifest's termination message path, stop signal and post-start hook", app)
	}
	if *p.Spec.TerminationGracePeriodSeconds != 0 || *p.Spec.ActiveDeadlineSeconds != 600 {
		t.Errorf("got grace period %d and deadline %d, want 0 and 600", *p.Spec.TerminationGracePeriodSeconds, *p.Spec.ActiveDeadlineSeconds)
	}
}

func TestRequests(t *testing.T) {
	p := parseFullPod(t)
	// The first init container requests the most CPU. The second, together with the sidecar,
	// requests the most memory.
	if got, want := podspec.Requests(&p.Spec), (podspec.Amounts{CPU: 2000, Memory: (1024 + 64) << 20, Disk: 2 << 30}); got != want {
		t.Errorf("Requests = %+v, want %+v", got, want)
	}
	p.Spec.InitContainers = p.Spec.InitContainers[1:2]
	if got, want := podspec.Requests(&p.Spec), (podspec.Amounts{CPU: 300, Memory: (128 + 64) << 20, Disk: 0}); got != want {
		t.Errorf("sidecar only: got %+v, want %+v", got, want)
	}
}

// The expected values are kubectl's READY, STATUS and RESTARTS columns.
func TestPodStatusWithInitContainers(t *testing.T) {
	no := false
	yes := true
	waiting := func(reason string) corev1.ContainerStatus {
		return corev1.ContainerStatus{Started: &no, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}}
	}
	running := func(ready bool) corev1.ContainerStatus {
		return corev1.ContainerStatus{Started: &yes, Ready: ready, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}
	}
	starting := running(false)
	starting.Started = &no
	exited := func(code int32) corev1.ContainerStatus {
		reason := "Completed"
		if code != 0 {
			reason = "Error"
		}
		return corev1.ContainerStatus{State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code, Reason: reason}}}
	}
	restarted := func(s corev1.ContainerStatus, n int32) corev1.ContainerStatus {
		s.RestartCount = n
		return s
	}
	initializing := waiting("PodInitializing")
	type list []corev1.ContainerStatus
	tests := []struct {
		phase       corev1.PodPhase
		init        list // "first", the sidecar, "second"
		app         corev1.ContainerStatus
		initialized bool // the Initialized condition
		want        string
	}{
		{"Pending", nil, corev1.ContainerStatus{}, false, "0/2 ContainerCreating 0"},
		{"Pending", list{initializing, initializing, initializing}, initializing, false, "0/2 Init:0/3 0"},
		{"Pending", list{waiting("ContainerCreating"), initializing, initializing}, initializing, false, "0/2 Init:0/3 0"},
		{"Pending", list{waiting("ErrImagePull"), initializing, initializing}, initializing, false, "0/2 Init:ErrImagePull 0"},
		{"Pending", list{starting, initializing, initializing}, initializing, false, "0/2 Init:0/3 0"},
		{"Pending", list{restarted(waiting("CrashLoopBackOff"), 3), initializing, initializing}, initializing, false, "0/2 Init:CrashLoopBackOff 3"},
		{"Failed", list{exited(1), initializing, initializing}, initializing, false, "0/2 Init:Error 0"},
		{"Pending", list{exited(0), starting, initializing}, initializing, false, "0/2 Init:1/3 0"},
		{"Pending", list{exited(0), running(true), starting}, initializing, false, "1/2 Init:2/3 0"},
		{"Pending", list{restarted(exited(0), 2), running(true), exited(0)}, initializing, true, "1/2 PodInitializing 0"},
		{"Running", list{restarted(exited(0), 2), running(true), exited(0)}, running(true), true, "2/2 Running 0"},
		{"Running", list{exited(0), restarted(running(false), 4), exited(0)}, restarted(running(true), 1), true, "1/2 Running 5"},
		{"Running", list{exited(0), restarted(waiting("CrashLoopBackOff"), 4), exited(0)}, running(true), true, "1/2 Init:CrashLoopBackOff 4"},
		{"Succeeded", list{exited(0), exited(0), exited(0)}, exited(0), true, "0/2 Completed 0"},
		{"Failed", list{exited(0), exited(143), exited(0)}, exited(3), true, "0/2 Error 0"},
	}
	for _, tt := range tests {
		p := parseFullPod(t)
		p.Spec.NodeName = "n1"
		p.Status.Phase = tt.phase
		p.Status.InitContainerStatuses = tt.init
		if tt.init != nil {
			p.Status.ContainerStatuses = list{tt.app}
		}
		initialized := corev1.ConditionFalse
		if tt.initialized {
			initialized = corev1.ConditionTrue
		}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodInitialized, Status: initialized}}
		s := core.Summarize(p)
		if got := fmt.Sprintf("%d/%d %s %d", s.Ready, s.All, s.Status, s.Restarts); got != tt.want {
			t.Errorf("%s, %+v: got %s, want %s", tt.phase, tt.init, got, tt.want)
		}
		p.DeletionTimestamp = &metav1.Time{Time: time.Now()}
		if got := core.PodStatus(p); tt.phase == corev1.PodRunning && got != "Terminating" {
			t.Errorf("deleted: %s, want Terminating", got)
		}
	}
}
