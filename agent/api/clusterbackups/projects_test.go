package clusterbackups_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	volumebackup "github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A fakeNode has every mounted path that it is asked for.
type fakeNode struct {
	pauses   map[string]time.Duration // that each path needs
	broken   string                   // a path that cannot be read
	captures []string
}

func (n *fakeNode) Plan(_ context.Context, req *skeinv1.PlanPathsRequest) (*skeinv1.PlanPathsResponse, error) {
	out := &skeinv1.PlanPathsResponse{}
	byPath := map[string]*skeinv1.SavedHostPath{}
	for _, r := range req.GetPaths() {
		use := r.GetUse()
		if use.GetSource() {
			continue
		}
		if byPath[use.GetPath()] == nil {
			byPath[use.GetPath()] = &skeinv1.SavedHostPath{Node: "n1", Path: use.GetPath()}
			out.Paths = append(out.Paths, &skeinv1.PlannedHostPath{Path: byPath[use.GetPath()]})
		}
		byPath[use.GetPath()].Uses = append(byPath[use.GetPath()].Uses, use)
	}
	return out, nil
}

func (n *fakeNode) Capture(_ context.Context, start *skeinv1.CaptureProjectStart, w blocks.Writer, caller volumebackup.Caller) error {
	var paths []string
	var pause time.Duration
	for _, p := range start.GetPaths() {
		paths = append(paths, p.GetPath().GetPath())
		pause += n.pauses[p.GetPath().GetPath()]
	}
	slices.Sort(paths)
	limit := time.Duration(start.GetMaxPauseMs()) * time.Millisecond
	n.captures = append(n.captures, fmt.Sprint(limit, " ", strings.Join(paths, " ")))

	if slices.Contains(paths, n.broken) {
		return errors.New("the disk failed")
	}
	if pause > limit {
		return backupsource.ErrBusy
	}
	if err := caller.Stored(pause); err != nil {
		return err
	}
	for _, p := range start.GetPaths() {
		if err := blocks.Write(w, []byte(p.GetPath().GetPath())); err != nil {
			return err
		}
		if err := caller.EndArchive(&skeinv1.SavedVolume{}, p.GetPath()); err != nil {
			return err
		}
	}
	return nil
}

// addProject creates a Compose project with a service for each mount, which is a path with an optional :ro.
func (w *world) addProject(name, node string, mounts ...string) {
	w.MustApply(fmt.Sprintf(`{apiVersion: v1, kind: Namespace, metadata: {name: %s, annotations: `+
		`{com.docker.compose.project.config_files: compose.yaml, skein.dev/host-path: allow}}}`, name))
	for i, mount := range mounts {
		path, readOnly := strings.CutSuffix(mount, ":ro")
		w.MustApply(fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: s%[1]d, namespace: %[2]s}
spec:
  selector: {matchLabels: {app: s%[1]d}}
  template:
    metadata: {labels: {app: s%[1]d}}
    spec:
      nodeSelector: {kubernetes.io/hostname: %[3]s}
      containers: [{name: c, image: app, volumeMounts: [{name: v, mountPath: /v, readOnly: %[5]t}]}]
      volumes: [{name: v, hostPath: {path: %[4]s}}]`, i, name, node, path, readOnly))
	}
}

func startProjects(t *testing.T) (*world, *fakeNode) {
	t.Parallel()
	w := start(t)
	node := &fakeNode{}
	w.Server.ClusterBackups.Projects.Local = node
	return w, node
}

func (n *fakeNode) expectCaptures(t *testing.T, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, n.captures); diff != "" {
		t.Errorf("captures (-want +got):\n%s", diff)
	}
	n.captures = nil
}

func missingPaths(contents *clusterbackup.Contents) (texts []string) {
	for _, p := range contents.MissingPaths {
		texts = append(texts, p.String()+": "+p.Reason)
	}
	return texts
}

func TestProjectsThatWriteToOnePathShareAnInstant(t *testing.T) {
	w, node := startProjects(t)
	w.addProject("films", "n1", "/srv/films", "/srv/media")
	w.addProject("music", "n1", "/srv/music", "/srv/media")
	w.addProject("player", "n1", "/srv/player", "/srv/media:ro")

	record, contents := partialBackup{world: w}.mustCreate()
	node.expectCaptures(t, "3s /srv/films /srv/media /srv/music", "3s /srv/player")
	if len(record.Paths) != 4 || record.Incomplete() || len(contents.Warnings) > 0 {
		t.Errorf("the backup has %d paths, lacks %q and warns of %q, want 4 and no problem", len(record.Paths), missingPaths(contents), contents.Warnings)
	}
}

func TestFailureAffectsOnlyItsConsistencyGroup(t *testing.T) {
	w, node := startProjects(t)
	w.addProject("shop", "n1", "/srv/db", "/srv/uploads")
	w.addProject("wiki", "gone", "/srv/wiki")
	node.broken = "/srv/uploads"

	record, contents := partialBackup{world: w}.mustCreate()
	want := []string{"/srv/wiki on gone: node gone is lost", "/srv/uploads on n1: the disk failed"}
	if diff := cmp.Diff(want, missingPaths(contents)); diff != "" {
		t.Errorf("missing paths (-want +got):\n%s", diff)
	}
	if !slices.Equal(record.Paths, []string{record.HashPath("n1", "/srv/db")}) || !record.IsSplit("shop") || !record.LacksDataOf("wiki") {
		t.Errorf("record = %+v, want /srv/db, and marks for both projects", record)
	}
}

func TestBusyProjectIsPausedOnceADayInItsWindow(t *testing.T) {
	w, node := startProjects(t)
	w.addProject("shop", "n1", "/srv/db", "/srv/uploads")
	node.pauses = map[string]time.Duration{"/srv/db": 2 * time.Second, "/srv/uploads": 2 * time.Second}
	out, err := w.client.PutBackupSchedule(t.Context(), serveScheduleBucket(t, w))
	if err != nil {
		t.Fatal(err)
	}
	b := w.schedule(out.GetSchedule().GetName())

	midnight := time.Now().UTC().Truncate(24 * time.Hour)
	at := func(hour int) time.Time { return midnight.Add(time.Duration(hour) * time.Hour) }
	backUpAt := func(hour, wantNext int, wantSplit bool) {
		t.Helper()
		w.Backend.Cfg.Now = func() time.Time { return at(hour) }
		record, contents, err := w.Server.ClusterBackups.CreateBackup(t.Context(), b)
		if err != nil {
			t.Fatal(err)
		}

		next := contents.Instants[0].NextLongPause
		if record.Incomplete() || record.IsSplit("shop") != wantSplit || !next.Equal(at(wantNext)) {
			t.Errorf("at hour %d: lacks %q, instants %+v, want split = %t and the next long pause at hour %d", hour, missingPaths(contents), contents.Instants, wantSplit, wantNext)
		}
		b.Status.Gaps.Busy = []cluster.BusyProject{{Namespace: "shop", Next: metav1.NewTime(next)}}
	}

	backUpAt(1, 3, true)
	node.expectCaptures(t, "3s /srv/db /srv/uploads", "3s /srv/db", "3s /srv/uploads")
	backUpAt(3, 27, false)
	node.expectCaptures(t, "3s /srv/db /srv/uploads", "1m0s /srv/db /srv/uploads")
	backUpAt(4, 27, true)
	backUpAt(27, 51, false)
}

func TestUserBackupNeverHasTheLongPause(t *testing.T) {
	w, node := startProjects(t)
	w.addProject("shop", "n1", "/srv/db")
	node.pauses = map[string]time.Duration{"/srv/db": 4 * time.Second}

	_, contents := partialBackup{world: w}.mustCreate()
	node.expectCaptures(t, "3s /srv/db")
	if len(contents.MissingPaths) != 1 || !strings.Contains(contents.MissingPaths[0].Hint, "skein volume mirror") {
		t.Errorf("missing paths = %+v, want /srv/db with a hint", contents.MissingPaths)
	}
}

func TestHostPathsWaitForTheUpgrade(t *testing.T) {
	w, node := startProjects(t)
	w.addProject("shop", "n1", "/srv/db")
	w.Backend.Cfg.Format = func() uint32 { return 16 }

	record, contents := partialBackup{world: w}.mustCreate()
	node.expectCaptures(t)
	if record.Format != 2 || len(contents.HostPaths) != 1 {
		t.Errorf("the backup has format %d and leaves out %q, want a format that 0.7.0 reads, without /srv/db", record.Format, contents.HostPaths)
	}
}

func TestChangedGlobalServiceStaysStoppedUntilItsStep(t *testing.T) {
	w, _ := startProjects(t)
	w.addProject("shop", "n1")
	const agent = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: agent, namespace: shop, labels: {app: agent},
  annotations: {compose.skein.dev/depends-on: db}}, spec: {selector: {matchLabels: {app: agent}}, template: {metadata: {labels: {app: agent}},
  spec: {containers: [{name: c, image: "agent:%d"}], volumes: [{name: v, hostPath: {path: /srv/agent}}]}}}}`
	w.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: db, namespace: shop, labels: {app: db}},
  spec: {selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: db}]}}}}`)
	w.MustApply(fmt.Sprintf(agent, 1))
	w.Server.ClusterBackups.Projects.Local = nil // the restore needs only the objects
	b := w.mustExport("")
	w.MustApply(fmt.Sprintf(agent, 2))

	expect := func(w *world, when, image string, selectsNodes bool) {
		t.Helper()
		spec := w.get(object.KindDaemonSet, "agent").(*appsv1.DaemonSet).Spec.Template.Spec
		if spec.Containers[0].Image != image || (len(spec.NodeSelector) == 0) != selectsNodes {
			t.Errorf("%s: the image is %s, and the node selector %v", when, spec.Containers[0].Image, spec.NodeSelector)
		}
	}
	hosts := &skeinv1.HostRestoreOptions{SwitchedPaths: []string{"/srv/agent"}}
	w.mustRestore(b, &request{Phase: prepare, Replace: true, Hosts: hosts})
	w.mustRestore(b, &request{Phase: workloads, Replace: true, Hosts: hosts, Step: 1})
	expect(w, "after the first step", "agent:2", false)

	other := start(t)
	other.restoreAll(w.mustExport(""), "", false)
	expect(other, "in a backup from during the restore", "agent:2", true)

	w.mustRestore(b, &request{Phase: workloads, Replace: true, Hosts: hosts, Step: 2})
	expect(w, "after its own step", "agent:1", true)
}
