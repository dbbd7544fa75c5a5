package volumes_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A packFunc stands in for a node that reads a snapshot.
type packFunc func(w io.Writer) (notices []string, err error)

func packText(text string) packFunc {
	return func(w io.Writer) ([]string, error) {
		_, err := io.WriteString(w, text)
		return nil, err
	}
}

func packError(written int, err error) packFunc {
	return func(w io.Writer) ([]string, error) {
		_, writeErr := w.Write(make([]byte, written))
		return nil, errors.Join(err, writeErr)
	}
}

// A readWorld has the mirrored claim "data", whose primary is n1 and whose mirror is n2. Both have
// the snapshot "both". The node n3 is lost.
type readWorld struct {
	*apitest.World
	mirrorServer *httptest.Server

	mu    sync.Mutex
	asked []string // the nodes that have read the snapshot
}

// singlePeer sends all requests to one server, and treats every caller as a voter.
type singlePeer struct {
	apitest.NoPeers
	server *httptest.Server
}

func (p singlePeer) Votes(string) bool            { return true }
func (p singlePeer) Transport() http.RoundTripper { return p }

func (p singlePeer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Host = p.server.Listener.Addr().String()
	return p.server.Client().Transport.RoundTrip(r)
}

func newReadWorld(t *testing.T, onPrimary, onMirror packFunc) *readWorld {
	w := &readWorld{World: apitest.New(t)}
	w.setNodeReady("n1", true)
	w.setNodeReady("n2", true)
	w.setNodeReady("n3", false)

	volume := w.putClaim("data", true)
	w.putClaim("plain", false)
	w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "unused", Namespace: "default", UID: "unused"}})

	w.Put(&corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "impostor", Namespace: "default", UID: "impostor"},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: volume.Name},
	})

	mirror := &storage.MirrorState{
		Record: mirrorstate.Record{Primary: "a", Members: []mirrorstate.Member{{Image: "a", Node: "n1"}, {Image: "b", Node: "n2"}}},
		Snapshots: []storage.Snapshot{
			{ID: "id-both", Name: "both", Phase: storage.SnapshotReady, Nodes: []string{"n1", "n2"}},
			{ID: "id-lost", Name: "lost", Phase: storage.SnapshotReady, Nodes: []string{"n3", "n4"}},
			{ID: "id-dropped", Name: "dropped", Phase: storage.SnapshotReady},
			{ID: "id-pending", Name: "pending", Phase: storage.SnapshotPending},
			{ID: "id-deleted", Name: "deleted", Phase: storage.SnapshotDeleted, Nodes: []string{"n1"}},
		},
	}
	w.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: volume.Name, UID: "state"}, VolumeUID: volume.UID, Mirror: mirror})

	install := func(cfg *backend.Config, node string, pack packFunc) {
		cfg.Name = node
		cfg.PackSnapshot = func(_ context.Context, volumeID, snapshotID, path string, out io.Writer) ([]string, error) {
			if volumeID != volume.Spec.CSI.VolumeHandle || snapshotID != "id-both" || path != "uploads" {
				t.Errorf("%s reads %s in snapshot %s of volume %s", node, path, snapshotID, volumeID)
			}
			w.mu.Lock()
			w.asked = append(w.asked, node)
			w.mu.Unlock()
			return pack(out)
		}
	}
	other := apitest.Start(t)
	other.Backend.Cfg.Peers = singlePeer{}
	install(&other.Backend.Cfg, "n2", onMirror)
	w.mirrorServer = httptest.NewServer(other.Server.NodeHandler())
	t.Cleanup(w.mirrorServer.Close)

	w.Backend.Cfg.Peers = singlePeer{server: w.mirrorServer}
	install(&w.Backend.Cfg, "n1", onPrimary)
	return w
}

func (w *readWorld) setNodeReady(name string, ready bool) {
	condition := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
	if !ready {
		condition.Status = corev1.ConditionUnknown
		condition.Reason = object.ReasonNodeLost
	}
	w.Put(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: "node"},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{condition}},
	})
}

func (w *readWorld) putClaim(name string, mirrored bool) *corev1.PersistentVolume {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
	volume := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "volume"}.Object()
	storage.SetOwnership(volume, storage.Ownership{Generation: 1, Mirrored: mirrored})
	storage.BindClaim(claim, volume)
	w.Put(volume)
	w.Put(claim)
	return volume
}

// read returns what a client receives.
func (w *readWorld) read(claim, snapshot, path string) (archive string, notices []string, err error) {
	client := skeinv1connect.NewVolumeSnapshotReadServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	stream, err := client.ReadSnapshot(w.T.Context(), &skeinv1.ReadSnapshotRequest{Claim: claim, Snapshot: snapshot, Path: path})
	if err != nil {
		return "", nil, err
	}
	defer func() { _ = stream.Close() }()

	var received bytes.Buffer
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return received.String(), notices, nil
		}
		if err != nil {
			return received.String(), notices, err
		}

		received.Write(msg.GetChunk())
		if msg.GetNotice() != "" {
			notices = append(notices, msg.GetNotice())
		}
	}
}

func (w *readWorld) wantAsked(nodes ...string) {
	w.T.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()

	if !slices.Equal(w.asked, nodes) {
		w.T.Errorf("the snapshot was read on %v, want %v", w.asked, nodes)
	}
}

func TestReadSnapshotPrefersMirror(t *testing.T) {
	large := strings.Repeat("0123456789", 100_000) // needs several messages
	w := newReadWorld(t, packText("from the primary"), func(out io.Writer) ([]string, error) {
		_, err := io.WriteString(out, large)
		return []string{"pipe\xff was skipped"}, err
	})

	archive, notices, err := w.read("data", "both", "uploads")
	if err != nil || archive != large || !slices.Equal(notices, []string{"pipe\uFFFD was skipped"}) {
		t.Errorf("got %d bytes, the notices %q and the error %v; want the mirror's archive and notice", len(archive), notices, err)
	}
	w.wantAsked("n2")
}

func TestReadSnapshotFallsBackToPrimary(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		breakMirror func(*readWorld)
		asked       []string
	}{
		"mirror is lost":        {func(w *readWorld) { w.setNodeReady("n2", false) }, []string{"n1"}},
		"mirror is unreachable": {func(w *readWorld) { w.mirrorServer.Close() }, []string{"n1"}},
		"mirror fails early":    {func(*readWorld) {}, []string{"n2", "n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReadWorld(t, packText("from the primary"), packError(100, errors.New("damaged")))
			tt.breakMirror(w)

			if archive, _, err := w.read("data", "both", "uploads"); err != nil || archive != "from the primary" {
				t.Errorf("got %q, %v; want only the primary's archive", archive, err)
			}
			w.wantAsked(tt.asked...)
		})
	}
}

func TestReadSnapshotFailsAfterPartialArchive(t *testing.T) {
	w := newReadWorld(t, packText("from the primary"), packError(1<<20, errors.New("it was deleted")))

	_, _, err := w.read("data", "both", "uploads")
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if !strings.Contains(err.Error(), "on node n2: it was deleted") {
		t.Errorf("got %v, want the node and the cause", err)
	}
	w.wantAsked("n2")
}

func TestReadSnapshotSendsArchiveWithDamagedFile(t *testing.T) {
	damaged := &damage.Error{Report: damage.Report{Files: []damage.File{{Path: "uploads/a"}}}}
	w := newReadWorld(t, packText("from the primary"), packError(100, damaged))

	archive, _, err := w.read("data", "both", "uploads")
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if len(archive) != 100 || !strings.Contains(err.Error(), `"uploads/a"`) {
		t.Errorf("got %d bytes and %v, want the whole archive and the damaged file", len(archive), err)
	}
}

func TestReadSnapshotReportsMissingPath(t *testing.T) {
	missing := backend.CopyError{Err: errors.New("/uploads does not exist")}
	w := newReadWorld(t, packText("from the primary"), packError(0, missing))

	_, _, err := w.read("data", "both", "uploads")
	info := apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
	if !strings.Contains(err.Error(), "/uploads does not exist") || !strings.Contains(info.GetHint(), "volume's root") {
		t.Errorf("got %v with the hint %q, want the path and what it is relative to", err, info.GetHint())
	}
	w.wantAsked("n2")
}

func TestReadSnapshotRefusals(t *testing.T) {
	w := newReadWorld(t, packText(""), packText(""))
	for _, tt := range []struct {
		claim, snapshot, path string
		code                  connect.Code
		want                  string // in the message or the hint
	}{
		{"plain", "both", ".", connect.CodeFailedPrecondition, `"skein volume mirror plain"`},
		{"unused", "both", ".", connect.CodeFailedPrecondition, "no Pod has used it"},
		{"impostor", "both", ".", connect.CodeFailedPrecondition, "no Pod has used it"},
		{"nothing", "both", ".", connect.CodeNotFound, "nothing"},
		{"data", "typo", ".", connect.CodeNotFound, `"skein volume snapshot data --list"`},
		{"data", "deleted", ".", connect.CodeNotFound, `has no snapshot "deleted"`},
		{"data", "pending", ".", connect.CodeFailedPrecondition, "is still being taken"},
		{"data", "dropped", ".", connect.CodeFailedPrecondition, "no node has"},
		{"data", "lost", ".", connect.CodeFailedPrecondition, "n3 (Lost), n4 (removed)"},
		{"", "both", ".", connect.CodeInvalidArgument, "no claim"},
		{"data", "", ".", connect.CodeInvalidArgument, "no snapshot"},
		{"data", "both", "/a/../../lost+found", connect.CodeInvalidArgument, "outside the volume"},
		{"data", "both", "a\x00", connect.CodeInvalidArgument, "NUL"},
		{"data", "both", strings.Repeat("a/", 3000), connect.CodeInvalidArgument, "longer than"},
	} {
		_, _, err := w.read(tt.claim, tt.snapshot, tt.path)
		if connect.CodeOf(err) != tt.code || !strings.Contains(err.Error()+apitest.Hint(err), tt.want) {
			t.Errorf("%s@%s:%.20q: got %v with the hint %q, want the code %s and %q",
				tt.claim, tt.snapshot, tt.path, err, apitest.Hint(err), tt.code, tt.want)
		}
	}
	w.wantAsked()
}

func TestOnlyVotersReadLocalSnapshots(t *testing.T) {
	w := apitest.New(t)
	peer := skeinv1connect.NewVolumeSnapshotReadPeerServiceClient(w.Dial(w.Server.NodeHandler(), ""))

	err := apitest.FirstError(peer.ReadLocalSnapshot(t.Context(), &skeinv1.ReadLocalSnapshotRequest{Volume: "v", Snapshot: "s"}))
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
}
