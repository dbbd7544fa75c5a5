package names

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A fixture is a node with its disk and its leader.
type fixture struct {
	*testing.T
	*Keeper
	dir string

	now      time.Time
	running  []Container
	response *skeinv1.ReportNamesResponse // nil while there is no leader
	reported []*skeinv1.UnassignedData
	staged   []string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, dir: t.TempDir(), now: time.Unix(1000, 0)}
	f.restart("c1")
	return f
}

// restart replaces the Keeper, as a new agent of a cluster does.
func (f *fixture) restart(cluster string) {
	f.Keeper = New(Config{
		Node: "n1", Dir: f.dir, Disk: f, Store: state.New(), Logger: slog.New(slog.DiscardHandler),
		Origin:  func() volumename.Origin { return volumename.Origin{Cluster: cluster} },
		Leader:  func() Leader { return f },
		Running: func(context.Context) ([]Container, error) { return f.running, nil },
		Now:     func() time.Time { return f.now },
	})
}

func (*fixture) Present() error { return nil }

func (*fixture) Filled(id string) bool { return id == "restored" }

func (f *fixture) ReportNames(_ context.Context, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	f.reported = req.GetUnassigned()
	f.staged = req.GetStaged()
	if f.response == nil {
		return nil, errNoLeader
	}
	return f.response, nil
}

func (*fixture) RecordRuns(context.Context, *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error) {
	return nil, errNoLeader
}

func (f *fixture) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) write(files map[string]string) {
	f.Helper()
	for name, content := range files {
		f.check(os.MkdirAll(filepath.Dir(filepath.Join(f.dir, name)), 0o700))
		f.check(os.WriteFile(filepath.Join(f.dir, name), []byte(content), 0o600))
	}
}

func (f *fixture) mustSync() {
	f.Helper()
	f.podsChanged = true
	_, err := f.sync(f.T.Context())
	f.check(err)
}

// name makes the leader return the name shop/ledger for volume v, and syncs.
func (f *fixture) name(deleted bool) {
	f.Helper()
	name := &skeinv1.VolumeName{Project: "shop", Claim: "ledger", Deleted: deleted}
	if !deleted {
		name.Source = "volume:ledger"
	}
	f.response = &skeinv1.ReportNamesResponse{Version: f.response.GetVersion() + 1, Names: map[string]*skeinv1.VolumeName{"v": name}}
	f.mustSync()
}

func (f *fixture) read(dir string) volumename.Name {
	f.Helper()
	name, err := volumename.Read(filepath.Join(f.dir, dir))
	f.check(err)
	return name
}

func db(digest string) Container {
	meta := metav1.ObjectMeta{Namespace: "shop", Labels: map[string]string{release.LabelProject: "shop", release.LabelService: "db"}}
	return Container{Pod: &corev1.Pod{ObjectMeta: meta}, Name: "db", Image: "postgres", Digest: digest}
}

// recorded returns the digest of db in the node's record on disk.
func (f *fixture) recorded() string {
	f.Helper()
	projects, err := volumename.ReadProjects(f.dir)
	f.check(err)
	if len(projects) == 0 {
		return ""
	}
	return projects[0].Ran.Digests()["postgres"]
}

func TestReportsDataThatIsNotBeingCreated(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{
		"owned/volume.json": `{"id":"owned","generation":3}`, "owned/data/f": "",
		".deleted-trashed/volume.json": `{"id":"trashed","generation":1}`, ".deleted-trashed/data/f": "",
		".aside/left/owner-1/volume.json": `{"id":"left","generation":1}`, ".aside/left/owner-1/data/f": "",
		".copies/replica/copy.json": `{"id":"replica","generation":2,"number":1}`, ".copies/replica/data/f": "",
		".mirrors/damaged/image": "data",

		".copies/incomplete/copy.json": `{"id":"incomplete"}`, ".copies/incomplete/data/f": "",
		".mirrors/blank/copy.json": `{"image":"i","blank":true}`, ".mirrors/blank/image": "",
		"restored/volume.json": `{"id":"restored","generation":1}`, "restored/data/f": "",
		".new-created/data/f": "", "lost+found/f": "",
	})

	f.mustSync()
	var got []string
	for _, data := range f.reported {
		got = append(got, data.GetVolume()+" "+data.GetForm()+" "+data.GetProblem())
	}
	slices.Sort(got)
	want := []string{"damaged mirror its copy.json is missing or damaged", "left quarantined ", "owned directory ", "replica replica ", "trashed directory "}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("reported data (-want +got):\n%s", diff)
	}
	if !f.Keeps("replica") {
		t.Error("a replica may be removed before the leader has answered")
	}

	f.response = &skeinv1.ReportNamesResponse{Known: []string{"left"}}
	f.mustSync()
	for id, want := range map[string]bool{"replica": true, "damaged": true, "left": false, "incomplete": false, "blank": false} {
		if got := f.Keeps(id); got != want {
			t.Errorf("Keeps(%q) = %v, want %v", id, got, want)
		}
	}
}

func TestDirectoryIsStagedUntilItHasAName(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"v/volume.json": `{"id":"v","generation":1}`, "v/data/f": "", "v/staged": ""})
	f.mustSync()
	if !slices.Equal(f.staged, []string{"v"}) || len(f.reported) > 0 {
		t.Errorf("reported %v as staged and %v as unknown, want only v as staged", f.staged, f.reported)
	}

	// Pods may have changed the data, so it must stay even if its name and its volume get lost.
	f.name(false)
	f.write(map[string]string{filepath.Join("v", volumename.File): "damaged"})
	f.restart("c2")
	f.response = nil
	f.mustSync()
	if len(f.staged) > 0 || len(f.reported) != 1 {
		t.Errorf("reported %v as staged and %v as unknown, want only v as unknown", f.staged, f.reported)
	}
}

func TestNamesFollowImagesUntilClaimIsDeleted(t *testing.T) {
	f := newFixture(t)
	f.name(false)
	f.write(map[string]string{".mirrors/v/image": "", ".copies/v/data/f": ""}) // after the name has arrived
	f.mustSync()

	for _, digest := range []string{"16", "17"} {
		f.check(f.Starting(t.Context(), db(digest)))
		for _, dir := range []string{".mirrors/v", ".copies/v"} {
			if got := f.read(dir).Ran.Digests()["postgres"]; got != digest {
				t.Errorf("before %s starts, %s names the digest %q", digest, dir, got)
			}
		}
	}

	f.name(true)
	f.check(f.Starting(t.Context(), db("18")))
	if got := f.read(".mirrors/v"); !got.Deleted || got.Source != "volume:ledger" || got.Ran.Digests()["postgres"] != "17" {
		t.Errorf("the deleted volume has the name %+v", got)
	}
}

func TestDamagedNameIsRewrittenAtStart(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"v/data/f": ""})
	f.name(false)
	f.check(f.Starting(t.Context(), db("16")))
	want := f.read("v")

	f.write(map[string]string{"v/" + volumename.File: "\x00"})
	f.restart("c1")
	f.mustSync()
	if diff := cmp.Diff(want, f.read("v")); diff != "" {
		t.Errorf("name (-want +got):\n%s", diff)
	}
}

func TestReplacedDirectoryIsNamedAgain(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"v/data/f": ""})
	f.name(false)
	want := f.read("v")

	f.write(map[string]string{".new/data/f": "", ".new/" + volumename.File: "\x00"})
	f.check(os.RemoveAll(filepath.Join(f.dir, "v")))
	f.check(os.Rename(filepath.Join(f.dir, ".new"), filepath.Join(f.dir, "v")))
	f.name(false)
	if diff := cmp.Diff(want, f.read("v")); diff != "" {
		t.Errorf("name (-want +got):\n%s", diff)
	}
}

func TestNewClusterLeavesRecordOfUnknownVolume(t *testing.T) {
	f := newFixture(t)
	f.write(map[string]string{"v/data/f": ""})
	f.name(false)
	f.check(f.Starting(t.Context(), db("16")))

	f.restart("c2")
	f.response = &skeinv1.ReportNamesResponse{}
	f.mustSync()
	f.check(f.Starting(t.Context(), db("17")))
	if got := f.read("v").Ran.Digests()["postgres"]; got != "16" {
		t.Errorf("the unknown volume names the digest %q, want 16", got)
	}
}

func TestOnlyOutdatedRecordPreventsStart(t *testing.T) {
	f := newFixture(t)
	f.check(f.Starting(t.Context(), db("16")))
	f.write(map[string]string{".projects/.shop.json.new/blocked": "", ".projects/.blog.json.new/blocked": ""})

	unrecorded := db("17")
	unrecorded.Pod.Namespace = "blog"
	unrecorded.Pod.Labels[release.LabelProject] = "blog"
	f.check(errors.Join(f.Starting(t.Context(), db("16")), f.Starting(t.Context(), unrecorded)))
	if f.Starting(t.Context(), db("17")) == nil {
		t.Error("another image may start, although the record cannot be written")
	}
}

func TestRecordsRunningContainers(t *testing.T) {
	f := newFixture(t)
	old := db("16")
	old.StartedAt = f.now.Add(-time.Hour)
	f.running = []Container{old}
	f.mustSync()
	if got := f.recorded(); got != "16" {
		t.Fatalf("after an upgrade, the record has %q, want 16", got)
	}

	// The new image fails, and the old container keeps running.
	f.check(f.Starting(t.Context(), db("17")))
	f.mustSync()
	if got := f.recorded(); got != "17" {
		t.Errorf("during the rollout, the record has %q, want 17", got)
	}
	f.now = f.now.Add(2 * rolloutTime)
	f.mustSync()
	if got := f.recorded(); got != "16" {
		t.Errorf("after the rollback, the record has %q, want 16", got)
	}
}
