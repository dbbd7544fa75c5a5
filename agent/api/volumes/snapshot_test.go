package volumes_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

var snapshotTime = time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)

// A snapshotWorld has the mirrored claims "data" and "wal" on the ready nodes n1 and n2, and the
// directory "logs". As a Snapshotter, it only records requests; the tests store the progress.
type snapshotWorld struct {
	*apitest.World
	backend.Snapshotter
	client   skeinv1connect.VolumeSnapshotServiceClient
	volumes  map[string]*corev1.PersistentVolume // by claim
	requests chan any
}

func newSnapshotWorld(t *testing.T) *snapshotWorld {
	t.Helper()
	w := &snapshotWorld{World: apitest.New(t), volumes: map[string]*corev1.PersistentVolume{}, requests: make(chan any, 10)}
	w.Server.Cfg.Snapshotter = w
	w.Server.Cfg.Volumes = fakeUsage{}
	w.client = skeinv1connect.NewVolumeSnapshotServiceClient(w.Dial(w.Server.SocketHandler(), ""))

	for _, name := range []string{"n1", "n2"} {
		ready := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}, Status: corev1.NodeStatus{Conditions: ready}})
	}
	for _, name := range []string{"data", "wal", "logs"} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
		v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v-" + name}.Object()
		storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: name != "logs"})
		storage.BindClaim(claim, v)
		w.Put(v)
		w.Put(claim)
		w.volumes[name] = v
	}
	return w
}

// record stores the state of the mirrored claims. Both copies are in sync.
func (w *snapshotWorld) record(m storage.MirrorState) {
	m.Record = mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n1"}, mirrorstate.Member{Image: "b", Node: "n2"})
	for _, claim := range []string{"wal", "data"} {
		v := w.volumes[claim]
		w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s-" + v.UID}, VolumeUID: v.UID, Mirror: &m})
	}
}

// snapshot returns a user's snapshot of both mirrored claims. Its ID is "id-" and its name.
func (w *snapshotWorld) snapshot(name string, phase storage.SnapshotPhase, nodes ...string) storage.Snapshot {
	return storage.Snapshot{
		ID: "id-" + name, Name: name, At: snapshotTime, Reason: storage.SnapshotByUser, Phase: phase, Nodes: nodes,
		Volumes: []string{w.volumes["wal"].Name, w.volumes["data"].Name},
	}
}

func (w *snapshotWorld) recordSnapshots(snapshots ...storage.Snapshot) {
	w.record(storage.MirrorState{Snapshots: snapshots})
}

func (w *snapshotWorld) TakeSnapshot(_ context.Context, _ state.Key, req storage.SnapshotRequest) (storage.SnapshotPlan, error) {
	w.requests <- req
	return storage.SnapshotPlan{ID: "id-" + req.Name, Name: req.Name, Claims: []string{"data", "wal"}, LeftOut: []string{"logs"}}, nil
}

// take requests the snapshot "a", and returns the function that receives the next response.
func (w *snapshotWorld) take(timeout time.Duration) func() *skeinv1.TakeVolumeSnapshotResponse {
	w.T.Helper()
	stream, err := w.client.TakeVolumeSnapshot(w.T.Context(), &skeinv1.TakeVolumeSnapshotRequest{
		Claim: "data", Name: "a", RequestId: "r1", TimeoutMs: timeout.Milliseconds(),
	})
	return receiver[*skeinv1.TakeVolumeSnapshotResponse](w.T, stream, err)
}

func receiver[M any](tb testing.TB, stream interface {
	Receive() (M, error)
	Close() error
}, err error,
) func() M {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = stream.Close() })

	return func() M {
		tb.Helper()
		message, err := stream.Receive()
		if err != nil {
			tb.Fatal(err)
		}
		return message
	}
}

func wantSummary(t *testing.T, got *skeinv1.AwaitResponse, want string) {
	t.Helper()
	if got.GetDone() || got.GetSummary() != want {
		t.Fatalf("got the progress %v, want the summary %q", got, want)
	}
}

func wantFailure(t *testing.T, got *skeinv1.AwaitResponse, exit int32, want string) {
	t.Helper()
	if !got.GetDone() || got.GetExitCode() != exit || !strings.Contains(got.GetError()+"; "+got.GetHint(), want) {
		t.Errorf("got the progress %v, want exit code %d and %q", got, exit, want)
	}
}

const leftOutWarning = `the snapshot leaves out persistentvolumeclaim/logs, which the same Pods use, because it is a directory; run "skein volume mirror logs" to convert it`

func TestTakeSnapshotWaitsForTheMirror(t *testing.T) {
	w := newSnapshotWorld(t)
	w.recordSnapshots(w.snapshot("a", storage.SnapshotPending))

	next := w.take(time.Minute)
	wantSummary(t, next().GetProgress(), "taking the snapshot")
	if got, want := <-w.requests, (storage.SnapshotRequest{Name: "a", Request: "r1"}); got != want {
		t.Errorf("the leader received %+v, want %+v", got, want)
	}

	w.recordSnapshots(w.snapshot("a", storage.SnapshotReady, "n1"))
	wantSummary(t, next().GetProgress(), "waiting for the mirrors")

	w.recordSnapshots(w.snapshot("a", storage.SnapshotReady, "n1", "n2"))
	want := &skeinv1.TakeVolumeSnapshotResponse{
		Progress: &skeinv1.AwaitResponse{Done: true}, Name: "a", Claims: []string{"data", "wal"}, Warnings: []string{leftOutWarning},
	}
	if diff := cmp.Diff(want, next(), protocmp.Transform()); diff != "" {
		t.Errorf("result (-want +got):\n%s", diff)
	}
}

func TestTakeSnapshotWarnsAboutASingleNode(t *testing.T) {
	w := newSnapshotWorld(t)
	w.recordSnapshots(w.snapshot("a", storage.SnapshotReady, "n1"))

	next := w.take(time.Millisecond)
	wantSummary(t, next().GetProgress(), "waiting for the mirrors")

	want := &skeinv1.TakeVolumeSnapshotResponse{Progress: &skeinv1.AwaitResponse{Done: true}, Name: "a", Claims: []string{"data", "wal"}, Warnings: []string{
		leftOutWarning,
		"only node n1 has the snapshot of persistentvolumeclaim/data, so it would not survive the loss of that node",
		"only node n1 has the snapshot of persistentvolumeclaim/wal, so it would not survive the loss of that node",
	}}
	if diff := cmp.Diff(want, next(), protocmp.Transform()); diff != "" {
		t.Errorf("result (-want +got):\n%s", diff)
	}
}

func TestTakeSnapshotFails(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*snapshotWorld){
		"was not taken: the hook failed": func(w *snapshotWorld) {
			w.record(storage.MirrorState{SnapshotFailure: &storage.SnapshotFailure{ID: "id-a", Problem: "the hook failed"}})
		},
		"failed or was deleted": func(w *snapshotWorld) {
			w.record(storage.MirrorState{
				Snapshots:       []storage.Snapshot{w.snapshot("a", storage.SnapshotDeleted, "n1")},
				SnapshotFailure: &storage.SnapshotFailure{ID: "id-earlier", Problem: "the hook failed"},
			})
		},
		"no longer mirrored": func(w *snapshotWorld) {
			v := w.volumes["data"]
			w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s-" + v.UID}, VolumeUID: v.UID})
		},
	} {
		t.Run(want, func(t *testing.T) {
			w := newSnapshotWorld(t)
			w.recordSnapshots(w.snapshot("a", storage.SnapshotPending))
			next := w.take(time.Minute)
			wantSummary(t, next().GetProgress(), "taking the snapshot")

			change(w)
			wantFailure(t, next().GetProgress(), backend.ExitFailed, want)
		})
	}
}

func TestTakeSnapshotTimesOut(t *testing.T) {
	w := newSnapshotWorld(t)
	w.recordSnapshots(w.snapshot("a", storage.SnapshotPending))

	next := w.take(time.Millisecond)
	wantSummary(t, next().GetProgress(), "taking the snapshot")
	wantFailure(t, next().GetProgress(), backend.ExitPending, "skein volume snapshot data --list")
}

func TestListSnapshots(t *testing.T) {
	w := newSnapshotWorld(t)
	retired := w.snapshot("retired", storage.SnapshotReady, "n9")
	retired.Reason = storage.SnapshotRetired
	retired.Expires = snapshotTime.Add(time.Hour)
	w.recordSnapshots(
		retired, w.snapshot("gone", storage.SnapshotDeleted, "n1"),
		w.snapshot("a", storage.SnapshotReady, "n1", "n2"), w.snapshot("next", storage.SnapshotPending),
	)
	w.Server.Cfg.MirrorReports = func(node, _ string) (storage.MirrorCopy, bool) {
		report := storage.MirrorCopy{Image: "a"}
		if node == "n1" {
			report.Snapshots.List = []mirrorstate.Snapshot{{ID: "id-gone", Bytes: 20}, {ID: "id-a", Bytes: 300}}
		}
		return report, node == "n1"
	}
	claims := []string{"data", "wal"}
	want := []*skeinv1.VolumeSnapshotInfo{
		{Name: "retired", At: snapshotTime.Unix(), Nodes: []string{"n9"}, Unavailable: true, Reason: "failover", Expires: retired.Expires.Unix(), Claims: claims},
		{Name: "a", At: snapshotTime.Unix(), Bytes: 300, Measured: true, Nodes: []string{"n1", "n2"}, Reason: "user", Claims: claims},
	}

	list, err := w.client.ListVolumeSnapshots(t.Context(), &skeinv1.ListVolumeSnapshotsRequest{Claim: "data"})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, list.GetSnapshots(), protocmp.Transform()); diff != "" {
		t.Errorf("snapshots (-want +got):\n%s", diff)
	}

	for role, want := range map[string][]*skeinv1.VolumeSnapshotInfo{"edit": want, "view": nil} {
		token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role, Namespace: "default"})
		if err != nil {
			t.Fatal(err)
		}
		client := skeinv1connect.NewStorageServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
		volumes, err := client.ListVolumes(t.Context(), &skeinv1.ListVolumesRequest{Namespace: "default", Claims: []string{"data"}, Snapshots: true})
		if err != nil {
			t.Fatal(err)
		}

		v := volumes.GetVolumes()[0]
		if diff := cmp.Diff(want, v.GetSnapshots(), protocmp.Transform()); diff != "" {
			t.Errorf("snapshots for the role %s (-want +got):\n%s", role, diff)
		}
		if got := v.GetMirror().GetSnapshotBytes(); got != 320 {
			t.Errorf("the role %s sees %d bytes of snapshots, want 320", role, got)
		}
	}
}

func TestListSnapshotsOfADirectory(t *testing.T) {
	w := newSnapshotWorld(t)

	_, err := w.client.ListVolumeSnapshots(t.Context(), &skeinv1.ListVolumeSnapshotsRequest{Claim: "logs"})
	info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if !strings.Contains(err.Error(), "is a directory volume") || !strings.Contains(info.GetHint(), `"skein volume mirror logs"`) {
		t.Errorf("got %v with the hint %q, want the command that converts the directory", err, info.GetHint())
	}
}
