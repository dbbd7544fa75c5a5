package replica_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/depgraph"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A shop plays the client of a Compose project in the default namespace.
type shop struct {
	*mirrorNodes
	objects  *store.Store
	webhooks *webhook.Admitter // nil unless the test has admission policies
	requests int

	mu       sync.Mutex
	timeline []string
	seen     map[string]bool
	images   map[types.UID]string // of the Pods that exist
}

type leadingLog struct{ controller.Consensus }

func (leadingLog) IsLeader() bool { return true }

// withShop runs a test with the mirrored claim data.
func withShop(t *testing.T, test func(*shop)) {
	t.Helper()
	withMirrors(t, 3, func(m *mirrorNodes) {
		s := &shop{mirrorNodes: m, seen: map[string]bool{}, images: map[types.UID]string{}}
		m.StopLeader()
		m.Configure(func(c *leader.Config) {
			s.objects = store.New(store.Config{
				Log: leadingLog{c.Consensus}, Sealer: leadertest.Sealer{}, Now: time.Now, UID: c.UID,
				Webhooks: func() *webhook.Admitter { return s.webhooks },
			})
			c.Objects = func() *store.Store { return s.objects }
		})
		m.StartLeader()
		m.Settle()

		m.putMirroredClaim("data", nil)
		m.Watch(s.observe)
		test(s)
	})
}

// observe extends the timeline after a transaction. A Pod counts as running for as long as it exists.
func (s *shop) observe(*logv1.Txn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	once := func(id, event string) {
		if !s.seen[id+event] {
			s.seen[id+event] = true
			s.timeline = append(s.timeline, event)
		}
	}

	pods := s.Pods()
	for uid, image := range s.images {
		if !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.UID == uid }) {
			once(string(uid), "stop "+image)
			delete(s.images, uid)
		}
	}
	for _, pod := range pods {
		image := pod.Spec.Containers[0].Image
		s.images[pod.UID] = image
		once(string(pod.UID), "start "+image)
		if core.PodReady(pod) {
			once(string(pod.UID), "ready "+image)
		}
	}

	for _, row := range s.Store.List(object.KindVolumeState, "", "") {
		mirror := object.MirrorOf(s.Store, row.Key.Name)
		if mirror == nil {
			continue
		}
		for _, snapshot := range mirror.Snapshots {
			once(snapshot.ID, "cut "+snapshot.Name)
			if snapshot.Phase == storage.SnapshotReady {
				once(snapshot.ID, "saved "+snapshot.Name)
			}
		}
		if last := mirror.LastRevert; last != nil {
			once(last.Request+last.Since.String(), "reverted")
		}
	}
}

// takeTimeline returns the events since its last call.
func (s *shop) takeTimeline() timeline {
	s.mu.Lock()
	defer s.mu.Unlock()
	events := s.timeline
	s.timeline = nil
	return timeline{s.T, events}
}

type timeline struct {
	t      testing.TB
	events []string
}

// wantOrder checks that each event has happened exactly once, in the given order.
func (l timeline) wantOrder(events ...string) {
	l.t.Helper()
	got := slices.DeleteFunc(slices.Clone(l.events), func(event string) bool { return !slices.Contains(events, event) })
	if !slices.Equal(got, events) {
		l.t.Errorf("the events are %q, want them to include %q", l.events, events)
	}
}

func (l timeline) wantNone(prefixes ...string) {
	l.t.Helper()
	for _, prefix := range prefixes {
		if slices.ContainsFunc(l.events, func(event string) bool { return strings.HasPrefix(event, prefix) }) {
			l.t.Errorf("the events are %q, want none that starts with %q", l.events, prefix)
		}
	}
}

// serviceManifest returns the Deployment of the service whose name is that of the image. claim and
// dependsOn may be empty.
func serviceManifest(image, claim, dependsOn string) string {
	name, _, _ := strings.Cut(image, ":")
	var mounts, volumes string
	if claim != "" {
		mounts = "{name: data, mountPath: /data}"
		volumes = "{name: data, persistentVolumeClaim: {claimName: " + claim + "}}"
	}
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: %[1]s
  labels: {app: %[1]s, app.kubernetes.io/part-of: default}
  annotations: {compose.skein.dev/depends-on: %[3]q}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata:
      labels: {app: %[1]s, app.kubernetes.io/part-of: default}
    spec:
      containers:
      - {name: main, image: %[2]q, readinessProbe: {tcpSocket: {port: 80}}, volumeMounts: [%[4]s]}
      volumes: [%[5]s]
`, name, image, dependsOn, mounts, volumes)
}

// shopVersion returns the manifests of a database, a migration, a web service and a Secret. Only the
// database is the same in all versions.
func shopVersion(n int) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Secret
metadata:
  name: env-%[1]d
  labels: {app.kubernetes.io/part-of: default}
stringData: {KEY: payment-key-%[1]d}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate-%[1]d
  labels: {app: migrate, app.kubernetes.io/part-of: default, app.kubernetes.io/component: once}
  annotations: {compose.skein.dev/depends-on: "db:service_healthy"}
spec:
  template:
    metadata:
      labels: {app: migrate, app.kubernetes.io/part-of: default}
    spec:
      restartPolicy: Never
      containers:
      - {name: main, image: "migrate%[1]d:works"}
`, n) + serviceManifest("db:v1", "data", "") + serviceManifest(fmt.Sprint("web:v", n), "", "db:service_healthy,migrate:service_completed_successfully")
}

func writerNamed(user string) store.Writer { return store.Writer{Name: user, Can: store.Unrestricted} }

func inProject(labels map[string]string) bool { return labels[release.LabelProject] == "default" }

// write applies manifests without force, prunes the project's other objects, and lets the Pods start.
func (s *shop) write(manifests string) {
	s.T.Helper()
	parsed, err := manifest.Parse("compose.yaml", []byte(manifests), "default")
	if err != nil {
		s.T.Fatal(err)
	}
	if _, err := s.objects.Apply(s.Ctx, writerNamed("ana"), parsed, store.ApplyOptions{Prune: inProject}); err != nil {
		s.T.Fatal(err)
	}
	s.run(12 * time.Second)
}

// An applier sends the requests of one apply.
type applier struct {
	s      *shop
	user   string
	id     string
	commit *skeinv1.GitCommit
	keeps  bool // the objects that its manifests lack

	oneOff, restricted bool
}

func (s *shop) newID() string {
	s.requests++
	return fmt.Sprint("request-", s.requests)
}

func (s *shop) newApplier(user string) applier { return applier{s: s, user: user, id: s.newID()} }

func (a applier) send(step skeinv1.ReleaseStep) *skeinv1.RecordReleaseResponse {
	a.s.T.Helper()
	resp, err := a.s.Leader().RecordRelease(a.s.Ctx, a.user, &skeinv1.RecordReleaseRequest{Namespace: "default", Id: a.id, Step: step})
	if err != nil {
		a.s.T.Fatal(err)
	}
	return resp
}

// hold returns what the apply has to wait for.
func (a applier) hold() string {
	a.s.T.Helper()
	return a.send(skeinv1.ReleaseStep_RELEASE_STEP_HOLD).GetHeldBy()
}

// submit hands a release to the leader. Its services start all at once.
func (a applier) submit(manifests string) {
	a.s.T.Helper()
	if resp, err := a.trySubmit(manifests); err != nil || resp.GetHeldBy() != "" {
		a.s.T.Fatalf("the submission has the result %v and the error %v", resp, err)
	}
}

func (a applier) trySubmit(manifests string) (*skeinv1.SubmitReleaseResponse, error) {
	a.s.T.Helper()
	parsed, err := manifest.Parse("compose.yaml", []byte(manifests), "default")
	if err != nil {
		a.s.T.Fatal(err)
	}

	req := &skeinv1.SubmitReleaseRequest{
		Id: a.id, Commit: a.commit, Unordered: true, AllowNoSnapshot: true, Prune: true, OneOff: a.oneOff,
		Apply: &skeinv1.ApplyRequest{Namespace: "default", Filename: "compose.yaml", Manifest: []byte(manifests)},
	}
	for _, m := range parsed {
		for _, e := range depgraph.Parse(m.Object.GetAnnotations()[release.AnnotationDependsOn]) {
			service := m.Object.GetLabels()[release.LabelService]
			req.Dependencies = append(req.Dependencies, &skeinv1.ServiceDependency{Service: service, On: e.On, Container: "main", Condition: string(e.Condition)})
		}
	}

	check := func(ctx context.Context) (*releases.Checked, error) {
		opt := store.ApplyOptions{DryRun: true}
		if !a.keeps {
			opt.Prune = inProject
		}
		applied, err := a.s.objects.Apply(ctx, writerNamed(a.user), parsed, opt)
		if err != nil {
			return nil, err
		}
		return &releases.Checked{Manifests: parsed, Results: applied.Results}, nil
	}
	return a.s.Leader().SubmitRelease(a.s.Ctx, releases.SubmitRequest{SubmitReleaseRequest: req, User: a.user, Restricted: a.restricted, Check: check})
}

// finish waits for the snapshots and for some more time, ends the reservation, and returns the warnings.
func (a applier) finish(wait time.Duration) []string {
	a.s.T.Helper()
	for start := time.Now(); a.s.project().Pending() != nil; a.s.run(100 * time.Millisecond) {
		if time.Since(start) > 2*time.Minute {
			a.s.T.Fatal("the release is still waiting for snapshots")
		}
	}
	a.s.run(wait)

	a.send(skeinv1.ReleaseStep_RELEASE_STEP_END)
	return a.s.project().Run.Warnings
}

// apply makes a release, lets its Pods start, and returns its warnings.
func (a applier) apply(manifests string) []string {
	a.s.T.Helper()
	a.submit(manifests)
	return a.finish(12 * time.Second)
}

// release applies versions of the shop, one after the other.
func (s *shop) release(versions ...int) {
	s.T.Helper()
	for _, n := range versions {
		if warnings := s.newApplier("ana").apply(shopVersion(n)); len(warnings) > 0 {
			s.T.Fatalf("the release has the warnings %q", warnings)
		}
	}
}

func (s *shop) history(key state.Key) *release.History {
	s.T.Helper()
	h, err := object.ReadHistory(s.Store, key)
	if err != nil {
		s.T.Fatal(err)
	}
	return h
}

func (s *shop) project() *release.History { return s.history(object.ProjectHistoryKey("default")) }

// wantReleases checks the project's releases, each as "NUMBER ORIGIN OUTCOME".
func (s *shop) wantReleases(want ...string) {
	s.T.Helper()
	var got []string
	for _, r := range s.project().Releases {
		got = append(got, fmt.Sprintf("%d %s %s", r.Number, r.Origin, r.Outcome))
	}
	if !slices.Equal(got, want) {
		s.T.Errorf("the releases are %q, want %q", got, want)
	}
}

// wantRunning checks the sorted images of the unfinished Pods.
func (s *shop) wantRunning(want ...string) {
	s.T.Helper()
	var got []string
	for _, pod := range s.Pods() {
		if !core.PodFinished(pod) {
			got = append(got, pod.Spec.Containers[0].Image)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		s.T.Errorf("the Pods run %q, want %q", got, want)
	}
}

func (s *shop) snapshotNamed(name string) *storage.Snapshot {
	s.T.Helper()
	snapshot := s.VolumeStateOf("data").Mirror.SnapshotNamed(name)
	if snapshot == nil {
		s.T.Fatalf("there is no snapshot %s", name)
	}
	return snapshot
}

func (s *shop) callUndo(req *skeinv1.UndoReleaseRequest, by store.Writer) (*skeinv1.UndoPlan, error) {
	req.Namespace = "default"
	revertTo := func(d *appsv1.Deployment, target *object.Revision) error {
		d.Spec.Template = *target.Spec.Template.DeepCopy()
		delete(d.Spec.Template.Labels, object.LabelTemplateHash)
		delete(d.Annotations, object.AnnotationRollbackTarget)
		return nil
	}
	return s.Leader().UndoRelease(s.Ctx, undocheck.Request{UndoReleaseRequest: req, User: by.Name, Writer: by, RevertTo: revertTo})
}

// wantUndoRefused checks the preview of an undo.
func (s *shop) wantUndoRefused(req *skeinv1.UndoReleaseRequest, text string) {
	s.T.Helper()
	_, err := s.callUndo(req, writerNamed("ben"))
	wantRefusal(s.T.(*testing.T), err, text)
}

// startUndo previews and confirms an undo.
func (s *shop) startUndo(req *skeinv1.UndoReleaseRequest) *skeinv1.UndoPlan {
	s.T.Helper()
	req.Id = s.newID()
	for range 2 {
		plan, err := s.callUndo(req, writerNamed("ben"))
		if err != nil {
			s.T.Fatal(err)
		}
		req.Confirmed = plan
	}
	return req.GetConfirmed()
}

// awaitUndo returns the duration of the undo in progress, once its Pods have had time to start.
func (s *shop) awaitUndo() time.Duration {
	s.T.Helper()
	start := time.Now()
	for len(s.Store.List(release.KindHistory, "default", release.IndexUndo)) > 0 {
		if time.Since(start) > 2*time.Minute {
			s.T.Fatalf("the undo has not ended: %s", s.project().DescribeUndo(time.Now()))
		}
		s.run(100 * time.Millisecond)
	}

	elapsed := time.Since(start)
	s.run(10 * time.Second)
	return elapsed
}

func (s *shop) undo(req *skeinv1.UndoReleaseRequest) *skeinv1.UndoPlan {
	s.T.Helper()
	plan := s.startUndo(req)
	s.awaitUndo()
	return plan
}

func (s *shop) replaceLeader() {
	s.StopLeader()
	s.StartLeader()
	s.run(2 * time.Second)
}
