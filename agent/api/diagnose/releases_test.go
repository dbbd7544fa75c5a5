package diagnose_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func webHistory(p *apitest.Rollout) *release.History {
	return &release.History{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.DeploymentHistory("web"), UID: "history"}, DeploymentUID: p.Web.UID,
	}
}

// saveDataOfRevision2 records a snapshot for the revision to which Rollout.RollBack returns.
func saveDataOfRevision2(p *apitest.Rollout) {
	template := p.Web.Spec.Template.DeepCopy()
	template.Spec.Containers[0].Image = "web:2"
	claim := storage.ReleaseClaim{Claim: "data", State: storage.ClaimSaved, Volume: "pv", Snapshot: "s1"}

	h := webHistory(p)
	h.Releases = []release.Release{{
		Number: 2, Next: 3, Revision: object.RevisionName("web", object.TemplateHash(template)), Data: &release.Data{Claims: []storage.ReleaseClaim{claim}},
	}}
	p.Put(h)
	p.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "pv"}, Mirror: &storage.MirrorState{
		Snapshots: []storage.Snapshot{{ID: "s1", Name: "before-revision-3", Phase: storage.SnapshotReady, Expires: time.Now().Add(time.Hour)}},
	}})
}

func TestRollbackReportsData(t *testing.T) {
	t.Parallel()
	const warning = "the data was not rolled back, and revision 3 may have changed it"

	for name, tt := range map[string]struct {
		readOnly, saved bool
		volume          string // of the claim
		advice          string
	}{
		"snapshot":        {saved: true, volume: "pv", advice: `run "skein rollout undo deploy/web --data --to-revision 2 -n default"`},
		"replaced volume": {saved: true, volume: "restored", advice: "restore a backup"},
		"no snapshot":     {advice: "restore a backup"},
		"read-only mount": {readOnly: true},
	} {
		t.Run(name, func(t *testing.T) {
			p := apitest.NewRollout(t)
			spec := &p.Web.Spec.Template.Spec
			spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
			}}}
			spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data", ReadOnly: tt.readOnly}}
			p.RollBack(object.ReasonRolledBack)
			if tt.saved {
				saveDataOfRevision2(p)
				p.Put(&corev1.PersistentVolumeClaim{
					ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", UID: "data"}, Spec: corev1.PersistentVolumeClaimSpec{VolumeName: tt.volume},
				})
			}

			last, _ := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 1000})
			explanation, err := p.Explain("deploy", "web")
			if err != nil {
				t.Fatal(err)
			}
			notification := ""
			for _, problem := range overviewOf(t, p.World).Problems {
				if problem.Final {
					notification += problem.Summary
				}
			}

			for where, text := range map[string]string{"apply": last.GetError() + last.GetHint(), "explain": explanation, "status": notification} {
				text = strings.Join(strings.Fields(text), " ")
				if strings.Contains(text, warning) == tt.readOnly || !strings.Contains(text, tt.advice) {
					t.Errorf("%s says %q; want a warning = %t, with %q", where, text, !tt.readOnly, tt.advice)
				}
			}
		})
	}
}

func TestRollbackWarnsIfHistoryIsUnreadable(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	op, err := object.Put(webHistory(p), object.AnyVersion)
	if err != nil {
		t.Fatal(err)
	}
	op.GetPut().Body = []byte(`{"releases": "damaged"}`)
	if _, err := p.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		t.Fatal(err)
	}

	last, _ := p.Await(&skeinv1.AwaitRequest{Object: p.Ref, TimeoutMs: 1000})

	if got := last.GetError(); !strings.Contains(got, "the data was not rolled back; cannot check") {
		t.Errorf("the rollout ended with %q, want a warning about the data", got)
	}
}

func TestUndoShowsItsWait(t *testing.T) {
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", apitest.Healthy)
	h := webHistory(p)
	h.Undo = &release.Undo{
		User: "ana", To: 1, Since: time.Now(), Claims: []storage.ReleaseClaim{{Claim: "data"}},
		Phase: release.UndoRestoring, Waiting: "waiting for pod web-x to stop",
	}

	wantReport := func(step string, transient bool) {
		t.Helper()
		p.Put(h)
		want := "ana is returning deployment default/web to revision 1 with its data: " + step

		problems := overviewOf(t, p.World).Problems
		isIt := func(got diagnose.Problem) bool {
			return strings.HasPrefix(got.Summary, want) && got.Transient == transient
		}
		if !slices.ContainsFunc(problems, isIt) {
			t.Errorf("the problems are %+v, want %q with Transient = %t", problems, want, transient)
		}
		text, err := p.Explain("deploy", "web")
		if err != nil || !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
			t.Errorf("explain returned %q, %v; want %q", text, err, want)
		}
	}

	wantReport("waiting for pod web-x to stop", true)
	h.Undo.Problem = "the quota is exceeded"
	wantReport("cannot restore the objects: the quota is exceeded", false)
}

func TestDaemonSetRollbackReportsData(t *testing.T) {
	w := apitest.New(t)
	labels := map[string]string{"app": "agent"}
	template := corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{
		Containers: []corev1.Container{{Name: "main", Image: "agent:2", VolumeMounts: []corev1.VolumeMount{{Name: "state", MountPath: "/state"}}}},
		Volumes:    []corev1.Volume{{Name: "state", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/state"}}}},
	}}
	set := &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "agent", UID: "agent"},
		Spec:       appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: template},
		Status: appsv1.DaemonSetStatus{Conditions: []appsv1.DaemonSetCondition{
			{Type: apps.DaemonSetProgressing, Status: corev1.ConditionFalse, Reason: object.ReasonRolledBack, Message: "revision 2 was rolled back to revision 1"},
		}},
	}
	object.Default(set)

	hash := object.TemplateHash(&template)
	failed := &object.Revision{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: object.RevisionName("agent", hash), UID: "failed",
			OwnerReferences: []metav1.OwnerReference{object.ControllerRef(set)}, Labels: map[string]string{object.LabelTemplateHash: hash},
		},
		Spec: object.RevisionSpec{Number: 2, Template: template},
	}
	apitest.Failed(failed)

	target, err := json.Marshal(object.RollbackTarget{Wanted: failed.Hash(), Revision: "agent-earlier", By: object.ByRollback})
	if err != nil {
		t.Fatal(err)
	}
	set.Annotations = map[string]string{object.AnnotationRollbackTarget: string(target)}
	w.Put(set)
	w.Put(failed)

	explanation, err := w.Explain("daemonset", "agent")
	if err != nil {
		t.Fatal(err)
	}
	last, _ := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "daemonset", Name: "agent"}, TimeoutMs: 1000})
	reports := map[string]string{"apply": last.GetError(), "explain": explanation, "status": overviewOf(t, w).Text()}

	for where, text := range reports {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), "the data was not rolled back, and revision 2 may have changed it") {
			t.Errorf("%s does not warn about the data:\n%s", where, text)
		}
	}
}

func TestUndoIsHiddenFromUserWhoMayNotListReleases(t *testing.T) {
	p := apitest.NewRollout(t)
	h := webHistory(p)
	h.Undo = &release.Undo{User: "ana", To: 1, Phase: release.UndoRestoring, Problem: "the quota is exceeded"}
	p.Put(h)

	for namespace, want := range map[string]bool{"default": true, "other": false} {
		caller := backend.Caller{User: backend.RoleView.User("ben", namespace)}
		o, err := p.Server.Diagnoser.NamespaceOverview(backend.WithCaller(t.Context(), caller), []string{"default"})
		if err != nil {
			t.Fatal(err)
		}
		isUndo := func(problem diagnose.Problem) bool { return strings.Contains(problem.Summary, "ana is returning") }
		if got := slices.ContainsFunc(o.Problems, isUndo); got != want {
			t.Errorf("a viewer of namespace %s sees the undo = %t, want %t", namespace, got, want)
		}
	}
}

func TestServiceThatAwaitsItsFirstStartIsNoProblem(t *testing.T) {
	t.Parallel()
	const ingress = `{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: site},
  spec: {defaultBackend: {service: {name: site, port: {number: 80}}}}}`
	const selector, pending = "matches its selector", "a release has yet to start it"

	for name, tt := range map[string]struct {
		change   func(*release.Run)
		problems int // one of the Service, and one of the Ingress
		reason   string
	}{
		"first start":      {func(*release.Run) {}, 0, ""},
		"added service":    {func(r *release.Run) { r.Step("web").New = false }, 0, ""},
		"renamed service":  {func(r *release.Run) { r.Steps[0].Stops = []release.Change{{}} }, 2, pending},
		"halted release":   {func(r *release.Run) { r.Halt = &release.Problem{} }, 2, selector},
		"ended release":    {func(r *release.Run) { r.Ended = time.Now() }, 2, selector},
		"deleted workload": {func(r *release.Run) { r.Step("site").State = release.StepUpdating }, 2, selector},
		"unknown service":  {func(r *release.Run) { r.Step("site").Service = "other" }, 2, selector},
	} {
		t.Run(name, func(t *testing.T) {
			p := apitest.NewRollout(t)
			p.Put(p.Web)
			site := map[string]string{release.LabelService: "site"}
			p.Put(&corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "site", UID: "site", Labels: site},
				Spec:       corev1.ServiceSpec{Selector: site, Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}},
			})
			p.MustApply(ingress)

			run := &release.Run{Steps: []release.Step{
				{State: release.StepUpdated},
				{Service: "web", New: true, State: release.StepUpdating},
				{Service: "site", New: true, State: release.StepPending},
			}}
			tt.change(run)
			p.Put(&release.History{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "history"}, Run: run})

			problems := slices.DeleteFunc(overviewOf(t, p.World).Problems, func(p diagnose.Problem) bool {
				return !strings.Contains(p.Summary, selector) && !strings.Contains(p.Summary, pending)
			})
			if len(problems) != tt.problems {
				t.Errorf("got the problems %+v, want %d", problems, tt.problems)
			}
			for _, problem := range problems {
				wantPhrases(t, problem.Summary, tt.reason)
			}
		})
	}
}
