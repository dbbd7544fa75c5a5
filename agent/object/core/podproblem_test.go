package core

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestProblemOf(t *testing.T) {
	ready := func(status corev1.ConditionStatus, message string) corev1.PodCondition {
		return corev1.PodCondition{Type: corev1.PodReady, Status: status, Message: message}
	}
	container := func(state, last corev1.ContainerState) corev1.PodStatus {
		return corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{ready(corev1.ConditionFalse, "container c is not ready")}, ContainerStatuses: []corev1.ContainerStatus{{Name: "c", State: state, LastTerminationState: last}}}
	}
	waiting := func(reason, message string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}
	exited := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error", Message: "no database"}}
	killed := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 255, Reason: "Unknown"}}
	now := metav1.Now()
	for name, tt := range map[string]struct {
		status   corev1.PodStatus
		deleted  *metav1.Time
		severity Severity
		reason   string
		why      string
	}{
		"ready":                  {corev1.PodStatus{Conditions: []corev1.PodCondition{ready(corev1.ConditionTrue, "")}}, nil, NoProblem, "", "it is not ready"},
		"done":                   {corev1.PodStatus{Phase: corev1.PodSucceeded}, nil, NoProblem, "", "it is not ready"},
		"deleted":                {corev1.PodStatus{}, &now, Stopping, ReasonStopping, "it is stopping"},
		"starting":               {container(waiting("ContainerCreating", ""), corev1.ContainerState{}), nil, Starting, ReasonStarting, "container c is not ready"},
		"not ready":              {container(corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}, corev1.ContainerState{}), nil, NotReady, ReasonUnready, "container c is not ready"},
		"on a lost node":         {corev1.PodStatus{Phase: corev1.PodRunning, Reason: ReasonNodeLost, Message: "n2 is lost"}, nil, NotReady, ReasonNodeLost, "n2 is lost"},
		"killed by node restart": {container(corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}, killed), nil, NotReady, ReasonUnready, "container c is not ready"},
		"no node":                {corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "memory: 2"}}}, nil, Unschedulable, corev1.PodReasonUnschedulable, "memory: 2"},
		"missing ConfigMap":      {container(waiting("CreateContainerConfigError", "no ConfigMap a"), corev1.ContainerState{}), nil, Blocked, "CreateContainerConfigError", "no ConfigMap a (CreateContainerConfigError)"},
		"crashing":               {container(waiting("CrashLoopBackOff", "back-off"), exited), nil, Crashing, "CrashLoopBackOff", "container c has exited once, most recently with exit code 1 (Error)"},
		"no such image":          {container(waiting("ImagePullBackOff", "not found"), corev1.ContainerState{}), nil, Fatal, "ImagePullBackOff", "not found (ImagePullBackOff)"},
		"image never pulled":     {container(waiting(ReasonNeverPulled, "not on this node"), corev1.ContainerState{}), nil, Fatal, ReasonNeverPulled, "not on this node (ErrImageNeverPull)"},
		"no such program":        {container(waiting(ReasonStartError, "no such command: x"), exited), nil, Fatal, ReasonStartError, "container c cannot start: no such command: x (StartError)"},
		"evicted":                {corev1.PodStatus{Phase: corev1.PodFailed, Reason: "Evicted", Message: "its disk is full"}, nil, Crashing, "Evicted", "its disk is full"},
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", DeletionTimestamp: tt.deleted}, Status: tt.status}
		got := ProblemOf(p)
		if got.Severity != tt.severity || got.Reason != tt.reason || WhyNotReady(p) != tt.why {
			t.Errorf("%s: severity %d, reason %q, %q; want %d, %q, %q", name, got.Severity, got.Reason, WhyNotReady(p), tt.severity, tt.reason, tt.why)
		}
	}
}
