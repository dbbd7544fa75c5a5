package imageupdate

import (
	"context"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// localLog applies each transaction at once.
type localLog struct{ rows *state.Store }

func (l localLog) Store() *state.Store { return l.rows }

func (localLog) IsLeader() bool { return true }

func (l localLog) Commit(_ context.Context, txn *logv1.Txn) (uint64, error) {
	index := l.rows.Index() + 1
	return index, l.rows.Apply(index, txn)
}

const updatedObjects = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: app}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate-1}
spec:
  template: {spec: {restartPolicy: Never, containers: [{name: migrate, image: app}]}}
`

func TestUpdateCanChangeOnlyDigests(t *testing.T) {
	objects := store.New(store.Config{Log: localLog{state.New()}, Now: time.Now, UID: func() string { return "u" }})
	list, err := manifest.Parse("t.yaml", []byte(updatedObjects), store.DefaultNamespace)
	if err != nil {
		t.Fatal(err)
	}
	applied, err := objects.Apply(t.Context(), store.Cluster("test"), list, store.ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}

	digests := map[string]string{"app": "sha256:" + strings.Repeat("2", 64)}
	web := release.DigestUpdate{Workload: release.Ref{Kind: object.KindDeployment, Name: "web"}, Digests: digests}
	migrate := release.DigestUpdate{Workload: release.Ref{Kind: object.KindJob, Name: "migrate-2"}, Digests: digests, Replaces: "migrate-1"}
	src := &Source{Converter: &Converter{writer: &write.Client{}}, namespace: store.DefaultNamespace, updates: []release.DigestUpdate{web, migrate}, earlier: applied.Objects}
	user, err := src.Actor(t.Context(), Submitter())
	if err != nil {
		t.Fatal(err)
	}

	webKey := observe.KeyOf(src.namespace, web.Workload)
	editWeb := func(edit func(*appsv1.Deployment)) store.Change {
		return store.Change{Key: webKey, Edit: func(live object.Object) (object.Object, error) {
			edit(live.(*appsv1.Deployment))
			return live, setDigests(live, web)
		}}
	}
	oldJob := applied.Objects[1].(*batchv1.Job)
	createJob := func(name string, command ...string) store.Change {
		job := oldJob.DeepCopy()
		job.Name = name
		job.Spec.Template.Spec.Containers[0].Command = command
		return store.Creation(job)
	}

	for name, tt := range map[string]struct {
		change  store.Change
		allowed bool
	}{
		"digests":              {src.changeFor(web), true},
		"the next Job":         {createJob("migrate-2"), true},
		"deleting the old Job": {write.Deletion(object.KeyOf(oldJob)), true},
		"the reference":        {editWeb(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "other" }), false},
		"the replicas":         {editWeb(func(d *appsv1.Deployment) { *d.Spec.Replicas = 5 }), false},
		"a label":              {editWeb(func(d *appsv1.Deployment) { d.Labels = map[string]string{"a": "b"} }), false},
		"the Job's command":    {createJob("migrate-2", "sh"), false},
		"another Job":          {createJob("other"), false},
		"deleting a service":   {write.Deletion(webKey), false},
	} {
		_, err := objects.Change(t.Context(), user.Writer, store.Options{DryRun: true}, tt.change)
		denied := err != nil && strings.Contains(err.Error(), "only the digests")
		if (err == nil) != tt.allowed || denied == tt.allowed {
			t.Errorf("%s: got %v; want it allowed: %t", name, err, tt.allowed)
		}
	}

	for _, action := range []authz.Attributes{
		authz.Action("get", "", "secrets").In(src.namespace, ""),
		authz.Action("patch", "apps", "deployments").In("other", "web"),
	} {
		if user.Can(action) == nil {
			t.Errorf("an update may %s", action)
		}
	}
}

// A release that fails before its migration begins leaves the formula of a Job that has never run.
func TestJobOfAnotherVersionDoesNotTakeItsName(t *testing.T) {
	before := map[string]string{"app": "sha256:" + strings.Repeat("1", 64)}
	after := map[string]string{"app": "sha256:" + strings.Repeat("2", 64)}

	job := &batchv1.Job{}
	job.Name = "migrate-" + autoupdate.Hash("up", before["app"])
	job.Labels = map[string]string{release.LabelService: "migrate"}
	if err := setDigests(job, release.DigestUpdate{Digests: before}); err != nil {
		t.Fatal(err)
	}

	for command, want := range map[string]bool{"up": true, "up --all": false} {
		name := nextJobName(job, autoupdate.NewFormula(command, autoupdate.Placeholder("app")), after, "")
		if got := name == "migrate-"+autoupdate.Hash(command, after["app"]); got != want {
			t.Errorf("a file with %q takes %s for its own Job: %t, want %t", command, name, got, want)
		}
	}
}
