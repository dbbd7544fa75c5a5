package connect_test

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func statusText(w *apitest.World) string {
	w.T.Helper()
	out, err := w.Root.Status(w.T.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		w.T.Fatal(err)
	}
	return out.GetText()
}

// putRevisionPod stores a Pod that belongs to rev. The Pod's only container is waiting for
// waitReason, or is ready if waitReason is empty.
func putRevisionPod(w *apitest.World, rev *object.Revision, name, waitReason string) {
	w.T.Helper()
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: rev.Namespace, UID: types.UID(name), OwnerReferences: []metav1.OwnerReference{object.ControllerRef(rev)}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "web", Image: "web"}}},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
			ContainerStatuses: []corev1.ContainerStatus{{Name: "web", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
		},
	}
	if waitReason != "" {
		p.Status.Phase = corev1.PodPending
		p.Status.Conditions[0] = corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, Message: "container web: " + waitReason + ": no luck"}
		if waitReason == "CrashLoopBackOff" {
			p.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 1, Reason: "Error"}
		}
		p.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: waitReason, Message: "no luck"}}
	}
	w.Put(p)
}

// The old Pods keep serving, so the ready count alone shows no problem.
func TestStatusReportsStuckRollout(t *testing.T) {
	t.Parallel()
	for reason, stuck := range map[string]bool{
		"ErrImagePull": true, "RunContainerError": true, "CrashLoopBackOff": true,
		"ContainerCreating": false, "PodInitializing": false, "": false,
	} {
		t.Run("waits for "+reason, func(t *testing.T) {
			p := apitest.NewRollout(t)
			old := p.AddRevision(1, "web:1", apitest.Healthy)
			for _, name := range []string{"old-a", "old-b", "old-c"} {
				putRevisionPod(p.World, old, name, "")
			}
			putRevisionPod(p.World, p.AddRevision(2, "web:2", nil), "new-a", reason)
			p.SetProgress("RevisionUpdated", "3 of 3 available")
			p.Web.Status.UpdatedReplicas = 1
			p.Put(p.Web)
			got := statusText(p.World)
			want := "deployment default/web: rollout is stuck; new-a: no luck (" + reason + ")"
			if reason == "CrashLoopBackOff" {
				want = "deployment default/web: rollout is stuck; new-a: container web has exited once, most recently with exit code 1 (Error)"
			}
			if strings.Contains(got, want) != stuck || strings.Contains(got, "deployment default/web: ") != stuck {
				t.Errorf("want the rollout reported as stuck = %t, got status:\n%s", stuck, got)
			}
		})
	}
}

// setConfigMissing sets the ConfigMissing condition, as the leader does when it cannot create a
// revision.
func setConfigMissing(p *apitest.Rollout, ready int32) {
	p.Web.Generation++
	p.SetProgress(object.ReasonRolledBack, "revision 3 was rolled back to revision 2: it was bad")
	p.Web.Status.UpdatedReplicas = 0
	p.Web.Status.ReadyReplicas = ready
	p.Web.Status.Conditions = append(p.Web.Status.Conditions, appsv1.DeploymentCondition{
		Type: object.ConfigMissing, Status: corev1.ConditionTrue, Message: missingMap,
	})
	p.Put(p.Web)
}

const missingMap = `cannot create a new revision: ConfigMap "c1" is missing`

func TestStatusNamesMissingConfigMap(t *testing.T) {
	t.Parallel()
	for ready, want := range map[int32]string{
		0: "deployment default/web: 0 of 3 Pods ready; " + missingMap,
		3: "deployment default/web: stuck: " + missingMap,
	} {
		t.Run(fmt.Sprint(ready, " ready"), func(t *testing.T) {
			p := apitest.NewRollout(t)
			setConfigMissing(p, ready)
			if got := statusText(p.World); !strings.Contains(got, want) {
				t.Errorf("with %d ready Pods, want %q:\n%s", ready, want, got)
			}
		})
	}
}
