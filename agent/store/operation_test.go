package store

import (
	"errors"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

const operatedProject = `
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, labels: {app.kubernetes.io/part-of: default}}, spec: {
  selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: i, envFrom: [{configMapRef: {name: external}}]}]}}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: external}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: unrelated}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
`

// storeWithHistory has operatedProject, and its Pods "replica", "terminating" and "one-off".
func storeWithHistory(t *testing.T, h release.History) *Store {
	t.Helper()
	s := newStore()
	if _, err := s.create(t.Context(), Cluster("test"), manifests(t, operatedProject)); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"replica", "terminating", "one-off"} {
		pod := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: DefaultNamespace, Name: name, UID: "p", Labels: map[string]string{release.LabelProject: DefaultNamespace}},
			Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		}
		if name != "one-off" {
			pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: object.KindJob, Name: "j", UID: "j", Controller: new(true)}}
		}
		if name == "terminating" {
			pod.DeletionTimestamp = new(metav1.Now())
			pod.DeletionGracePeriodSeconds = new(int64(30))
			pod.Finalizers = []string{"example.com/keep"}
		}
		putObject(t, s, pod)
	}

	h.ObjectMeta = metav1.ObjectMeta{Namespace: DefaultNamespace, Name: release.ProjectHistory, UID: "h"}
	putObject(t, s, &h)
	return s
}

func projectKey(kind, name string) state.Key {
	return state.Key{Kind: kind, Namespace: DefaultNamespace, Name: name}
}

func editInProject(kind, name string, edit func(object.Object)) Change {
	return Change{Key: projectKey(kind, name), Edit: func(live object.Object) (object.Object, error) {
		edit(live)
		return live, nil
	}}
}

func stopWeb() Change {
	return editInProject(object.KindDeployment, "web", func(obj object.Object) { obj.(*appsv1.Deployment).Spec.Replicas = new(int32) })
}

func expectBusy(t *testing.T, name string, err error, want bool) {
	t.Helper()
	refusal, ok := errors.AsType[*Error](err)
	got := ok && refusal.Reason == Busy
	if got != want {
		t.Errorf("%s: got %v, want a conflict: %t", name, err, want)
	} else if !got && err != nil {
		t.Errorf("%s: %v", name, err)
	}
}

func TestOperationsThatRefuseWrites(t *testing.T) {
	data := []storage.ReleaseClaim{{Claim: "data"}}
	stuck := &release.Trial{Phase: release.TrialUndoing, Stuck: "no room", Recovery: "own"}

	for name, tt := range map[string]struct {
		history release.History
		busy    bool
	}{
		"ordinary release":          {release.History{Run: &release.Run{}}, false},
		"preparing trial":           {release.History{Trial: &release.Trial{Phase: release.TrialPreparing}}, true},
		"recovering trial":          {release.History{Trial: &release.Trial{Phase: release.TrialRecovering, Verdict: release.VerdictFailed}}, true},
		"ended trial":               {release.History{Trial: &release.Trial{Ended: time.Now()}}, false},
		"stuck trial":               {release.History{Trial: stuck}, false},
		"trial stuck in its undo":   {release.History{Trial: stuck, Undo: &release.Undo{ID: "own", Claims: data}}, false},
		"user undoes a stuck trial": {release.History{Trial: stuck, Undo: &release.Undo{ID: "user", Claims: data}}, true},
		"undo with data":            {release.History{Undo: &release.Undo{Claims: data}}, true},
		"stuck undo":                {release.History{Undo: &release.Undo{Claims: data, Problem: "quota"}}, false},
		"undo without data":         {release.History{Undo: &release.Undo{}}, false},
	} {
		s := storeWithHistory(t, tt.history)
		_, err := s.Change(t.Context(), Writer{Can: Unrestricted}, Options{}, stopWeb())
		expectBusy(t, name, err, tt.busy)
	}
}

func TestWritesDuringATrial(t *testing.T) {
	onTrial := release.History{Trial: &release.Trial{Phase: release.TrialStarting, Claims: []string{"data"}}}
	relabel := func(obj object.Object) { obj.SetLabels(map[string]string{"a": "b"}) }
	join := func(obj object.Object) { obj.SetLabels(map[string]string{release.LabelProject: DefaultNamespace}) }
	remove := func(kind, name string) Change {
		return Deletion(projectKey(kind, name), DeleteOptions{Grace: new(int64)})
	}

	for name, tt := range map[string]struct {
		change Change
		by     Writer
		opt    Options
		busy   bool
	}{
		"Kubernetes API":         {change: stopWeb(), by: Writer{Source: FromKubernetes}, busy: true},
		"leave the project":      {change: editInProject(object.KindDeployment, "web", relabel), busy: true},
		"join the project":       {change: editInProject(object.KindConfigMap, "unrelated", join), busy: true},
		"relabel a Pod":          {change: editInProject(object.KindPod, "replica", relabel), busy: true},
		"delete a Pod":           {change: remove(object.KindPod, "replica"), busy: true},
		"kill a terminating Pod": {change: remove(object.KindPod, "terminating"), busy: true},
		"external configuration": {change: remove(object.KindConfigMap, "external"), busy: true},
		"external claim":         {change: remove(object.KindPersistentVolumeClaim, "data"), busy: true},

		"step of the trial":    {change: stopWeb(), by: Writer{InOperation: true}},
		"controller":           {change: stopWeb(), by: Cluster("test")},
		"dry run":              {change: stopWeb(), opt: Options{DryRun: true}},
		"no change":            {change: editInProject(object.KindDeployment, "web", func(object.Object) {})},
		"unrelated object":     {change: remove(object.KindConfigMap, "unrelated")},
		"delete a one-off Pod": {change: remove(object.KindPod, "one-off")},
		"remove a finalizer":   {change: editInProject(object.KindPod, "terminating", func(obj object.Object) { obj.SetFinalizers(nil) })},
	} {
		tt.by.Can = Unrestricted
		_, err := storeWithHistory(t, onTrial).Change(t.Context(), tt.by, tt.opt, tt.change)
		expectBusy(t, name, err, tt.busy)
	}

	for _, text := range []string{
		`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}`,
		`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: more}, addressType: IPv4, endpoints: []}`,
		`{apiVersion: batch/v1, kind: Job, metadata: {name: stand-in}, spec: {template: {
		  metadata: {labels: {app.kubernetes.io/part-of: default}}, spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}`,
	} {
		_, err := storeWithHistory(t, onTrial).create(t.Context(), Writer{Can: Unrestricted}, manifests(t, text))
		expectBusy(t, text, err, true)
	}
}

// An undo has no abort, so a Pod that does not stop would block it for good.
func TestTerminatingPodCanBeKilledDuringAnUndo(t *testing.T) {
	s := storeWithHistory(t, release.History{Undo: &release.Undo{Claims: []storage.ReleaseClaim{{Claim: "data"}}}})
	for name, want := range map[string]bool{"replica": true, "terminating": false} {
		_, err := s.remove(t.Context(), Writer{Can: Unrestricted}, projectKey(object.KindPod, name), DeleteOptions{Grace: new(int64)})
		expectBusy(t, name, err, want)
	}
}
