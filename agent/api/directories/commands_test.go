package directories_test

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func wantNames(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// wantError checks the code of an error, and a part of its message or hint.
func wantError(t *testing.T, err error, code connect.Code, text string) {
	t.Helper()
	if err == nil || connect.CodeOf(err) != code || !strings.Contains(err.Error()+"; "+apitest.Hint(err), text) {
		t.Errorf("got the error %v, want the code %s and %q", err, code, text)
	}
}

func (w *world) list(data string) (names []string) {
	w.T.Helper()
	resp, err := w.ListVolumeSnapshots(w.T.Context(), &skeinv1.ListVolumeSnapshotsRequest{Claim: data})
	if err != nil {
		w.T.Fatal(err)
	}
	for _, snapshot := range resp.GetSnapshots() {
		names = append(names, snapshot.GetName())
	}
	return names
}

func TestSnapshotCoversWhatTheSamePodsWrite(t *testing.T) {
	w := newWorld(t)

	taken := w.take("./data", "first")
	wantNames(t, "claims", taken.GetClaims(), "cache")
	wantNames(t, "paths", taken.GetDirectories(), "./data", "./queue")
	wantNames(t, "warnings", taken.GetWarnings(), `the snapshot leaves out persistentvolumeclaim/uploads, which the same Pods use, because it is mirrored; `+
		`for a snapshot of its own, run "skein volume snapshot uploads -n default"`)

	for _, name := range []string{"./data", "/srv/wiki/data/", "./queue", "cache"} {
		wantNames(t, "snapshots of "+name, w.list(name), "first")
	}
	wantNames(t, "snapshots of ./db", w.list("./db"))

	deleted, err := w.DeleteVolumeSnapshot(t.Context(), &skeinv1.DeleteVolumeSnapshotRequest{Claim: "cache", Name: "first"})
	if err != nil {
		t.Fatal(err)
	}
	wantNames(t, "deleted paths", deleted.GetDirectories(), "./data", "./queue")
	wantNames(t, "snapshots after the deletion", w.list("./data"))
}

func TestNestedPathsBelongTogether(t *testing.T) {
	w := newWorld(t)
	w.putService("dump", "/srv/wiki/db/dumps")

	wantNames(t, "paths", w.take("./db", "first").GetDirectories(), "./db", "./db/dumps")
}

func TestRefusedSnapshots(t *testing.T) {
	w := newWorld(t)
	w.take("./db", "taken")
	w.node.problems["/srv/wiki/queue"] = "it is too large"

	for _, tt := range []struct {
		data, name string
		code       connect.Code
		want       string
	}{
		{"/srv/other", "a", connect.CodeNotFound, "does not mount /srv/other; it writes to ./data, ./db, ./queue"},
		{"./data/../../other", "a", connect.CodeNotFound, "does not mount /srv/other"},
		{"./data/part", "a", connect.CodeNotFound, "does not mount /srv/wiki/data/part"},
		{"./conf", "a", connect.CodeFailedPrecondition, "keeps no data there"},
		{"./db", "No/Name", connect.CodeFailedPrecondition, "not a valid name"},
		{"./db", "taken", connect.CodeFailedPrecondition, "already has a snapshot taken"},
		{"./queue", "a", connect.CodeFailedPrecondition, "./queue gets no snapshot, because it is too large"},
	} {
		_, err := w.tryTake(tt.data, tt.name)
		wantError(t, err, tt.code, tt.want)
	}
	if ready := w.state().Ready(); len(ready) != 1 {
		t.Errorf("the refusals have left snapshots: %+v", ready)
	}

	if warnings := w.take("./data", "partial").GetWarnings(); !slices.Contains(warnings, "the snapshot leaves out ./queue, because it is too large") {
		t.Errorf("the warnings %q do not name ./queue", warnings)
	}
}

func TestDirectoriesHaveNoSnapshotsDuringAnUpgrade(t *testing.T) {
	w := newWorld(t)
	w.Server.Cfg.Format = func() uint32 { return directory.Format - 1 }

	_, err := w.tryTake("./data", "a")
	wantError(t, err, connect.CodeFailedPrecondition, "only once all nodes support them")
	_, err = w.ListVolumeSnapshots(t.Context(), &skeinv1.ListVolumeSnapshotsRequest{Claim: "cache"})
	wantError(t, err, connect.CodeFailedPrecondition, "only mirrored volumes have snapshots")
}

func (w *world) confirmedRevert(data, snapshot string) (*skeinv1.VolumeRevertPlan, *skeinv1.RevertVolumeRequest) {
	w.T.Helper()
	plan, err := w.PreviewVolumeRevert(w.T.Context(), &skeinv1.PreviewVolumeRevertRequest{Claim: data, Name: snapshot})
	if err != nil {
		w.T.Fatal(err)
	}

	req := &skeinv1.RevertVolumeRequest{Claim: data, Name: snapshot, SnapshotId: plan.GetSnapshotId(), RequestId: "r1", TimeoutMs: timeoutMs}
	for _, d := range plan.GetDirectories() {
		if d.GetProblem() == "" {
			req.Directories = append(req.Directories, d.GetName())
		}
	}
	return plan, req
}

func TestRevertChangesWhatItsPlanShows(t *testing.T) {
	w := newWorld(t)
	w.node.problems["/srv/wiki/queue"] = "it is too large"
	w.take("./data", "first")
	w.runController()

	plan, req := w.confirmedRevert("./data", "first")
	wantNames(t, "confirmed", req.GetDirectories(), "/srv/wiki/data", "cache")
	wantNames(t, "Pods", plan.GetPods(), "web-1", "worker-1")
	wantNames(t, "left out", plan.GetLeftOut(), "uploads")

	for range 2 { // a repeated request only reports the result
		last, err := lastOf(w.client.RevertVolume(t.Context(), req))
		if err != nil || !last.GetReverted() || last.GetProgress().GetExitCode() != 0 || !strings.HasPrefix(last.GetSetAside().GetName(), "before-revert-") {
			t.Fatalf("got %v and the error %v, want a revert that has kept the newer data", last, err)
		}
	}
	wantNames(t, "reverted", w.node.reverted, "/srv/wiki/data", "cache")
}

func TestRevertWaitsForMissingPods(t *testing.T) {
	w := newWorld(t)
	w.take("./db", "first")
	w.runController()
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "db"})
	db, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		t.Fatal(err)
	}
	db = db.DeepCopy()
	db.Spec.Replicas = new(int32(2))
	w.Put(db)

	_, req := w.confirmedRevert("./db", "first")
	stream, err := w.client.RevertVolume(t.Context(), req)
	var message *skeinv1.RevertVolumeResponse
	for err == nil && !message.GetReverted() {
		message, err = stream.Receive()
	}
	if err != nil || message.GetProgress().GetDone() {
		t.Errorf("got %v and the error %v, want a wait for the second Pod", message, err)
	}
}

func TestRevertNeedsItsPlan(t *testing.T) {
	w := newWorld(t)
	w.take("./data", "first")

	for name, tt := range map[string]struct {
		change func(*skeinv1.RevertVolumeRequest)
		want   string
	}{
		"earlier client":    {func(r *skeinv1.RevertVolumeRequest) { r.Directories = nil }, "upgrade the CLI"},
		"another snapshot":  {func(r *skeinv1.RevertVolumeRequest) { r.SnapshotId = "other" }, "changed since the plan"},
		"another directory": {func(r *skeinv1.RevertVolumeRequest) { r.Directories = append(r.Directories, "/srv/wiki/db") }, "changed since the plan"},
	} {
		_, req := w.confirmedRevert("./data", "first")
		tt.change(req)
		_, err := lastOf(w.client.RevertVolume(t.Context(), req))
		wantError(t, err, connect.CodeFailedPrecondition, tt.want)
		if w.state().Revert != nil {
			t.Fatalf("%s: a revert has begun", name)
		}
	}
}

func TestFailedRevertIsReported(t *testing.T) {
	w := newWorld(t)
	w.node.prepareErr = errors.New("the disk is full")
	w.take("./db", "first")
	w.runController()

	_, req := w.confirmedRevert("./db", "first")
	last, err := lastOf(w.client.RevertVolume(t.Context(), req))
	if err != nil || last.GetReverted() || last.GetProgress().GetError() != "the revert failed: the disk is full" {
		t.Errorf("got %v and the error %v, want the node's failure", last, err)
	}
}

func TestSnapshotsOutliveAConversion(t *testing.T) {
	w := newWorld(t)
	w.take("./data", "first")

	w.putClaim("cache", true, "later")
	w.putClaim("dir-data", true, "later")
	w.putService("web", "dir-data", "cache")
	w.placed.Status.Volumes = []inplace.Volume{{Path: "/srv/wiki/data", Claim: "dir-data"}}
	w.Put(w.placed)

	for data, want := range map[string]string{"cache": "cache:file", "./data": "/srv/wiki/data:file"} {
		wantNames(t, "snapshots of "+data, w.list(data), "first", "later")
		if got, err := w.read(t, data, "first", "file"); got != want || err != nil {
			t.Errorf("%s: read %q and the error %v, want %q", data, got, err, want)
		}
		_, err := w.PreviewVolumeRevert(t.Context(), &skeinv1.PreviewVolumeRevertRequest{Claim: data, Name: "first"})
		wantError(t, err, connect.CodeFailedPrecondition, "it was converted")
	}
}

// putRelease makes a snapshot of ./db and the snapshot "cut" of uploads the data of a release.
func (w *world) putRelease() *release.History {
	w.putClaim("uploads", true, "cut")
	w.take("./db", "before-release-2")
	s := w.state()
	snapshot := &s.Snapshots[0]
	snapshot.Reason = storage.SnapshotBeforeRelease
	snapshot.Expires = time.Now().Add(time.Hour)
	w.Put(s)

	h := &release.History{ObjectMeta: meta(release.ProjectHistory), Releases: []release.Release{{Number: 1, Data: &release.Data{
		Request:     snapshot.Request,
		Claims:      []storage.ReleaseClaim{{Claim: "uploads", State: storage.ClaimSaved, Snapshot: "cut"}},
		Directories: &release.DirectoryData{Names: []string{"/srv/wiki/db"}, State: storage.ClaimSaved, Snapshot: snapshot.ID},
	}}}}
	w.Put(h)
	return h
}

func TestKeepCoversAllDataOfARelease(t *testing.T) {
	for data, name := range map[string]string{"./db": "before-release-2", "uploads": "cut"} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.putRelease()

			kept, err := w.KeepVolumeSnapshot(t.Context(), &skeinv1.KeepVolumeSnapshotRequest{Claim: data, Name: name})
			if err != nil {
				t.Fatal(err)
			}
			wantNames(t, "reported", slices.Concat(kept.GetClaims(), kept.GetDirectories()), "uploads", "./db")
			wantNames(t, "mirrored", w.kept, "uploads@cut")
			if !w.state().Snapshots[0].KeptByUser() {
				t.Error("the snapshot of the directories still expires")
			}
		})
	}
}

func TestTrialsAndUndosKeepTheirSnapshot(t *testing.T) {
	for want, begin := range map[string]func(*release.History){
		"is in the trial": func(h *release.History) {
			h.Trial = &release.Trial{Previous: 1, Number: 2, Phase: release.TrialRepeating}
		},
		"an undo is returning": func(h *release.History) {
			h.Undo = &release.Undo{ID: "u", To: 1, Directories: &release.UndoDirectories{Snapshot: h.Releases[0].Data.Directories.Snapshot}}
		},
	} {
		t.Run(want, func(t *testing.T) {
			w := newWorld(t)
			h := w.putRelease()
			begin(h)
			w.Put(h)

			_, err := w.DeleteVolumeSnapshot(t.Context(), &skeinv1.DeleteVolumeSnapshotRequest{Claim: "./db", Name: "before-release-2"})
			wantError(t, err, connect.CodeFailedPrecondition, "needs snapshot before-release-2")
			_, err = w.tryTake("./db", "a")
			wantError(t, err, connect.CodeFailedPrecondition, want)
			_, err = w.PreviewVolumeRevert(t.Context(), &skeinv1.PreviewVolumeRevertRequest{Claim: "./db", Name: "before-release-2"})
			wantError(t, err, connect.CodeFailedPrecondition, want)
		})
	}
}

func TestReadDirectorySnapshot(t *testing.T) {
	w := newWorld(t)
	w.take("./db", "first")

	_, err := w.read(t, "./db", "first", "missing")
	wantError(t, err, connect.CodeNotFound, "relative to ./db")
	_, err = w.read(t, "./db", "first", "../data/file")
	wantError(t, err, connect.CodeInvalidArgument, "outside")
	_, err = w.read(t, "./data", "first", "file")
	wantError(t, err, connect.CodeNotFound, `"skein volume snapshot /srv/wiki/data -n default --list"`)

	const name = "not UTF-8: \xff"
	listing, err := w.ListSnapshotFiles(t.Context(), &skeinv1.ReadSnapshotRequest{Claim: "./db", Snapshot: "first", RawPath: []byte(name)})
	if err != nil || string(listing.GetEntries()[0].GetName()) != name {
		t.Errorf("got %v and the error %v, want the node to receive the name as it is", listing, err)
	}
}

// user returns the client of a user who has only the given rules in the default namespace.
func (w *world) user(rules string) client {
	w.MustApply(`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: ada}, rules: [` + rules + `]}`)
	w.MustApply(`{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: ada},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: ada}, subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: ada}]}`)

	socket := w.Server.SocketHandler()
	return newClient(w.Dial(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		r.Header.Set("Impersonate-User", "ada")
		socket.ServeHTTP(rw, r)
	}), ""))
}

func TestHostPathSnapshotsNeedExec(t *testing.T) {
	w := newWorld(t)
	w.take("./data", "first")

	reader := w.user(`{apiGroups: [""], resources: [persistentvolumeclaims/data], verbs: [get]}`)
	if _, err := reader.read(t, "cache", "first", "file"); err != nil {
		t.Errorf("the permission for the data of claims is not enough for a claim: %v", err)
	}
	_, err := reader.read(t, "./data", "first", "file")
	wantError(t, err, connect.CodePermissionDenied, "pods/exec")
	_, err = reader.ListSnapshotFiles(t.Context(), &skeinv1.ReadSnapshotRequest{Claim: "./data", Snapshot: "first"})
	wantError(t, err, connect.CodePermissionDenied, "pods/exec")
}

func TestWithdrawnPathIsClosedToItsNamespace(t *testing.T) {
	w := newWorld(t)
	w.take("./db", "first")
	editor := w.user(`{apiGroups: [""], resources: [persistentvolumeclaims/data, persistentvolumeclaims/snapshots, pods/exec], verbs: [get, list, create]}`)
	if _, err := editor.read(t, "./db", "first", "file"); err != nil {
		t.Fatal(err)
	}

	w.putService("db")
	w.placed.Spec.Paths = slices.DeleteFunc(w.placed.Spec.Paths, func(p inplace.Path) bool { return p.Path == "/srv/wiki/db" })
	w.Put(w.placed)

	_, err := editor.read(t, "./db", "first", "file")
	wantError(t, err, connect.CodePermissionDenied, "no longer mounts")
	_, err = editor.PreviewVolumeRevert(t.Context(), &skeinv1.PreviewVolumeRevertRequest{Claim: "./db", Name: "first"})
	wantError(t, err, connect.CodeFailedPrecondition, "no longer writes")
	if _, err := w.read(t, "./db", "first", "file"); err != nil {
		t.Errorf("an administrator cannot read the snapshot: %v", err)
	}
}

func TestOutlookNamesWhatCannotReturn(t *testing.T) {
	w := newWorld(t)
	w.Put(&directory.State{ObjectMeta: meta(directory.Name), Unsaved: []directory.Member{
		{Name: "/srv/wiki/queue", Node: "n1", Problem: "it is too large"},
		{Name: "/srv/wiki/socket", Node: "n1", Problem: "it has no data", Quiet: true},
	}})
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: other}}")
	other := *w.placed
	other.Namespace = "other"
	other.Spec.Paths = []inplace.Path{{Path: "/srv/wiki/db"}}
	w.Put(&other)

	got, err := w.controller.Outlook("default", []string{"/proc", "/srv/wiki/data", "/srv/wiki/db", "/srv/wiki/queue", "/srv/wiki/socket", "cache"})
	if err != nil {
		t.Fatal(err)
	}
	wantNames(t, "saved", got.Saved, "/srv/wiki/data", "cache")
	if diff := cmp.Diff(map[string]string{"/srv/wiki/db": "another project writes to it", "/srv/wiki/queue": "it is too large"}, got.Problems); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}
