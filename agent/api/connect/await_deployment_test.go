package connect_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestAwaitReportsRolloutOutcome(t *testing.T) {
	t.Parallel()
	output := "pod/web-x: last output of container web:\n  starting\n  no database"
	probe := "pod/web-x: last probe results of container web:\n  GET http://10.64.0.2:8080/: connection refused"
	hint := `for details, run "skein explain deploy/web"`
	retryHint := hint + `; retry with "skein rollout undo deploy/web --to-revision 3"`
	failed := "revision 3 was rolled back to revision 2: pod web-x, container web has ended twice, last with exit code 1 (Error)"
	for name, tt := range map[string]struct {
		setup  func(p *apitest.Rollout)
		scaled bool
		want   *skeinv1.AwaitResponse
		lines  []string
	}{
		"rolled back": {
			setup: func(p *apitest.Rollout) { p.RollBack(object.ReasonRolledBack) },
			want:  &skeinv1.AwaitResponse{ExitCode: 4, Error: failed, Hint: retryHint}, lines: []string{output, probe},
		},
		"scaled after rollback": {
			setup: func(p *apitest.Rollout) { p.RollBack(object.ReasonRolledBack) }, scaled: true,
			want: &skeinv1.AwaitResponse{Summary: "3 of 3 ready"}, lines: []string{failed},
		},
		"failed without rollback": {
			setup: func(p *apitest.Rollout) {
				p.AddRevision(3, "web:3", apitest.Failed)
				p.SetProgress(object.ReasonRevFailed, "container web has ended twice")
			},
			want:  &skeinv1.AwaitResponse{ExitCode: 3, Summary: "3 of 3 ready", Error: "container web has ended twice", Hint: hint},
			lines: []string{output, probe},
		},
		"failed after a healthy revision": {
			setup: func(p *apitest.Rollout) {
				p.AddRevision(1, "web:1", apitest.Healthy)
				p.AddRevision(2, "web:2", apitest.Failed)
				p.SetProgress(object.ReasonRevFailed, "container web has ended twice")
			},
			want: &skeinv1.AwaitResponse{
				ExitCode: 3, Summary: "3 of 3 ready", Error: "container web has ended twice",
				Hint: hint + `; roll back with "skein rollout undo deploy/web --to-revision 1"`,
			},
			lines: []string{output, probe},
		},
		"too slow": {
			setup: func(p *apitest.Rollout) {
				p.AddRevision(1, "web:1", nil)
				p.SetProgress(object.ReasonProgressDeadline, "no progress for 10m0s")
			},
			want: &skeinv1.AwaitResponse{ExitCode: 3, Summary: "3 of 3 ready", Error: "no progress for 10m0s", Hint: hint},
		},
		"another template, paused after a rollback": {
			setup: func(p *apitest.Rollout) {
				p.RollBack(object.ReasonRolledBack)
				p.Web.Spec.Template.Spec.Containers[0].Image = "web:4"
				p.Web.Spec.Paused = true
				message := p.Web.Status.Conditions[0].Message
				p.SetProgress(object.ReasonRolledBack, message)
				p.Web.Status.UpdatedReplicas = 0
				p.Put(p.Web)
			},
			want: &skeinv1.AwaitResponse{}, lines: []string{`paused: to roll out the change, run "skein rollout resume deploy/web"`},
		},
		"canary": {
			setup: func(p *apitest.Rollout) {
				p.AddRevision(1, "web:1", nil)
				p.SetProgress(object.ReasonCanary, "1 Pod of revision 2 is available")
			},
			want: &skeinv1.AwaitResponse{},
			lines: []string{
				`1 Pod of revision 2 is available; continue with "skein rollout promote deploy/web" or cancel with "skein rollout abort deploy/web"`,
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := apitest.NewRollout(t)
			tt.setup(p)
			for i := range 3 {
				putPod(p.World, "web-"+string(rune('a'+i)), 8080, true, func(pod *corev1.Pod) { pod.OwnerReferences = owner(p) })
			}
			last, lines := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 2000, Scaled: tt.scaled})
			last.Done = false
			if got, want := last.String(), tt.want.String(); got != want {
				t.Errorf("got  %s\nwant %s", got, want)
			}
			if diff := cmp.Diff(tt.lines, lines); diff != "" {
				t.Errorf("progress lines (-want +got):\n%s", diff)
			}
		})
	}
}

// owner returns the owner references for Pods of the current revision.
func owner(p *apitest.Rollout) []metav1.OwnerReference {
	rollout, err := p.Server.RolloutOf(p.Reload())
	if err != nil {
		p.T.Fatal(err)
	}
	return []metav1.OwnerReference{object.ControllerRef(rollout.Current())}
}

func TestAwaitCountsOldPods(t *testing.T) {
	t.Parallel()
	for old, want := range map[int]string{3: "1 of 3 replaced, 3 old Pods still serving", 1: "1 of 3 replaced, 1 old Pod still serving"} {
		t.Run(want, func(t *testing.T) { awaitWithOldPods(t, old, want) })
	}
}

func awaitWithOldPods(t *testing.T, old int, want string) {
	t.Helper()
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", nil)
	oldOwner := owner(p)
	p.AddRevision(2, "web:2", func(r *object.Revision) { r.Status.AvailableReplicas = 1 })
	for i := range old {
		putPod(p.World, "old-"+string(rune('a'+i)), 8080, true, func(pod *corev1.Pod) { pod.OwnerReferences = oldOwner })
	}
	for i, ready := range []bool{true, true, false} { // the second is ready but not yet available
		putPod(p.World, "new-"+string(rune('a'+i)), 8080, ready, func(pod *corev1.Pod) { pod.OwnerReferences = owner(p) })
	}
	last, _ := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 50})
	if last.GetSummary() != want {
		t.Errorf("got %q, want %q", last.GetSummary(), want)
	}
}

func TestOldRollbackDoesNotFailLaterChange(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	observed := p.Web.Status
	p.Web.Generation++ // a new template that the leader has not observed yet
	p.Web.Status = observed
	p.Put(p.Web)
	last, _ := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, Generation: p.Web.Generation, TimeoutMs: 50})
	if last.GetExitCode() != backend.ExitPending || strings.Contains(last.GetError(), "rolled back") {
		t.Errorf("got %v, want the wait to be pending", last)
	}
}

func TestAwaitWaitsForConfigMapChange(t *testing.T) {
	p := apitest.NewRollout(t)
	p.Web.Spec.Template.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "c"}}}}
	config := func(value string) {
		p.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "c", Namespace: "default", UID: "c"}, Data: map[string]string{"k": value}})
	}
	config("old")
	p.AddRevision(1, "web:1", func(r *object.Revision) { r.Labels[object.LabelTemplateHash] = p.Server.DesiredHash(p.Web) })
	for i := range 3 {
		putPod(p.World, "web-"+string(rune('a'+i)), 8080, true, func(pod *corev1.Pod) { pod.OwnerReferences = owner(p) })
	}
	for value, want := range map[string]int32{"old": 0, "new": backend.ExitPending} {
		config(value)
		if last, _ := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 50}); last.GetExitCode() != want {
			t.Errorf("with the %s ConfigMap: got %v, want exit code %d", value, last, want)
		}
	}
}

func TestRollbackAppliesOnlyToItsTemplate(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	p.Web.Spec.Template.Spec.Containers[0].Image = "web:1" // as if a ConfigMap had been reverted to its content in revision 1
	p.Put(p.Web)
	if last, _ := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 50}); last.GetExitCode() != backend.ExitPending {
		t.Errorf("got %v, want the wait to be pending", last)
	}
}

func TestAwaitReportsRollbackInProgress(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRollingBack)
	last, lines := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 50})
	want := "revision 3 failed: container web has ended twice, last with exit code 1 (Error); rolling back to revision 2"
	if len(lines) != 3 || lines[2] != want || last.GetExitCode() != backend.ExitPending {
		t.Errorf("got lines %q and result %v, want the last line to be %q", lines, last, want)
	}
}

// fixedLogs returns the same log line for every Pod.
type fixedLogs struct{ backend.Pods }

func (fixedLogs) PodLogs(_ context.Context, _ *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	return send(&skeinv1.LogsResponse{Container: "c", Line: []byte("waiting for the database")})
}

func TestAwaitShowsOutputOfUnhealthyPod(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Pods = fixedLogs{}
	message := "container c is not ready: GET http://10.64.0.2:8080/: 503 Service Unavailable"
	probed := func(p *corev1.Pod) {
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
			Type: corev1.ContainersReady, Status: corev1.ConditionFalse, Reason: object.ReasonProbeFailing, Message: message,
		})
	}
	putPod(w, "p", 8080, false, probed)
	_, lines := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}, TimeoutMs: 50})
	want := []string{"pod/p: " + message, "pod/p: last output:\n  waiting for the database", "last output of pod p:\n  waiting for the database"}
	if diff := cmp.Diff(want, lines); diff != "" {
		t.Errorf("lines (-want +got):\n%s", diff)
	}
	putPod(w, "q", 8080, false, func(p *corev1.Pod) {
		probed(p)
		p.Spec.InitContainers = []corev1.Container{{Name: "prepare"}}
	})
	_, lines = w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "q"}, TimeoutMs: 50})
	if want := "pod/q: last output:\n  c | waiting for the database"; !slices.Contains(lines, want) {
		t.Errorf("several containers: got %q, want it to contain %q", lines, want)
	}
}

func TestMissingConfigMapOverridesOldRollback(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	setConfigMissing(p, 3)
	last, _ := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, Generation: p.Web.Generation, TimeoutMs: 50})
	if last.GetExitCode() != backend.ExitPending || strings.Contains(last.GetError(), "rolled back") || !strings.Contains(last.GetError(), missingMap) {
		t.Errorf("got %v, want an error that names the ConfigMap", last)
	}
}

// A Deployment whose ConfigMap was deleted gets no new revision, but can still be scaled.
func TestScaleIgnoresMissingConfigMap(t *testing.T) {
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", apitest.Healthy)
	setConfigMissing(p, 3)
	for i := range 3 {
		putPod(p.World, "web-"+string(rune('a'+i)), 8080, true, func(pod *corev1.Pod) { pod.OwnerReferences = owner(p) })
	}
	last, lines := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 50, Scaled: true})
	if want := []string{"stuck: " + missingMap}; last.GetExitCode() != 0 || !slices.Equal(lines, want) {
		t.Errorf("got %v after %q, want success after %q", last, lines, want)
	}
	dg := p.World.Server.Diagnoser
	for scaled, want := range map[bool]string{true: "", false: missingMap} {
		s, err := dg.ProgressOf(*object.KindsByName[object.KindDeployment], &skeinv1.ObjectRef{Kind: "deployment", Namespace: "default", Name: "web"}, &skeinv1.AwaitRequest{Scaled: scaled})
		if err != nil || s.Missing != want {
			t.Errorf("scaled = %t: got Missing %q (%v), want %q", scaled, s.Missing, err, want)
		}
	}
}

func TestAwaitReportsPodsMissingConfig(t *testing.T) {
	w := apitest.New(t)
	putPod(w, "p", 80, false, func(p *corev1.Pod) {
		isOptional := true
		from := func(name string, optional *bool) corev1.EnvFromSource {
			return corev1.EnvFromSource{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}, Optional: optional}}
		}
		p.Spec.Containers = []corev1.Container{{Name: "c", EnvFrom: []corev1.EnvFromSource{from("may", &isOptional), from("there", nil), from("must", nil)}}}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CreateContainerConfigError"}}}}
	})
	w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "there", Namespace: "default", UID: "there"}})
	dg := w.Server.Diagnoser
	for _, want := range []string{`pod p is waiting for ConfigMap "must", which does not exist`, ""} {
		s, err := dg.ProgressOf(*object.KindsByName[object.KindPod], &skeinv1.ObjectRef{Kind: "pod", Namespace: "default", Name: "p"}, &skeinv1.AwaitRequest{})
		if err != nil || s.Missing != want {
			t.Errorf("got Missing %q (%v), want %q", s.Missing, err, want)
		}
		w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "must", Namespace: "default", UID: "must"}})
	}
}

// A change of a ConfigMap creates a revision without a new generation of the Deployment. A status that
// was read just before that still counts the old Pods as updated.
func TestAwaitDoesNotEndWithOnlyOldPods(t *testing.T) {
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", nil)
	oldOwner := owner(p)
	p.AddRevision(2, "web:2", nil)
	for _, name := range []string{"old-a", "old-b", "old-c"} {
		putPod(p.World, name, 8080, true, func(pod *corev1.Pod) { pod.OwnerReferences = oldOwner })
	}

	last, lines := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 100})
	if last.GetExitCode() == 0 {
		t.Errorf("the wait succeeded after the lines %q, want a timeout", lines)
	}
}
