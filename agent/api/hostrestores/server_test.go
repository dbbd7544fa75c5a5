package hostrestores_test

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/volume/hostrestore"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/runtime/volume/archive" //nolint:depguard // the restore reads a real archive
)

type request = skeinv1.RestorePathsRequest

// A world is the node n1, whose directory root gets the path "data".
type world struct {
	*apitest.World
	root    string
	archive []byte // has the file "db"
}

func newWorld(t *testing.T) *world {
	w := &world{World: apitest.New(t), root: t.TempDir()}
	dataDir := t.TempDir()
	restorer, err := hostrestore.Open(hostrestore.Config{
		Journal: dataDir + "/journal", DataDir: dataDir, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		Switched: func(func(string) bool) {}, Released: func() {},
	})
	w.check(err)
	w.Server.HostRestores.Restorer = restorer
	w.Server.HostRestores.Local = w.Consensus.Store

	source := t.TempDir()
	w.check(os.WriteFile(source+"/db", []byte("saved"), 0o600))
	var packed bytes.Buffer
	_, err = archive.Pack(t.Context(), &packed, source, archive.About{Moment: time.Now()})
	w.check(err)
	w.archive = packed.Bytes()
	return w
}

func (w *world) check(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatal(err)
	}
}

// call sends the start of a restore and the requests, and returns all responses.
func (w *world) call(conn *connect.Client, requests ...*request) (responses []*skeinv1.RestorePathsResponse, _ error) {
	stream, err := skeinv1connect.NewHostRestoreServiceClient(conn).RestorePaths(w.T.Context())
	w.check(err)
	stream.Send(&request{Start: &skeinv1.RestorePathsStart{Node: "n1", BackupId: "b1", Paths: []*skeinv1.SavedHostPath{{Path: w.root + "/data"}}}})
	for _, req := range requests {
		stream.Send(req)
	}
	stream.CloseSend()

	for {
		res, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return responses, nil
		}
		if err != nil {
			return responses, err
		}
		responses = append(responses, res)
	}
}

func (w *world) wholeRestore() []*request {
	return []*request{{Transfer: &skeinv1.PathTransfer{}}, {Chunk: w.archive}, {End: true}, {Hold: true}, {Switch: &skeinv1.PathSwitch{}}}
}

func (w *world) wantEntries(want ...string) {
	w.T.Helper()
	got, err := filepath.Glob(w.root + "/*")
	w.check(err)
	for i := range got {
		got[i] = filepath.Base(got[i])
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.T.Errorf("entries (-want +got):\n%s", diff)
	}
}

func TestOnlyAClusterAdministratorRestoresHostPaths(t *testing.T) {
	for name, tt := range map[string]struct {
		token   *skeinv1.CreateTokenRequest
		allowed bool
	}{
		"administrator":                {&skeinv1.CreateTokenRequest{Role: "admin"}, true},
		"administrator of a namespace": {&skeinv1.CreateTokenRequest{Role: "admin", Namespace: "default"}, false},
		"editor":                       {&skeinv1.CreateTokenRequest{Role: "edit"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			token, err := w.Root.CreateToken(t.Context(), tt.token)
			w.check(err)

			_, err = w.call(w.Dial(w.Server.ClientHandler(), token.GetToken()), w.wholeRestore()...)
			if tt.allowed {
				w.check(err)
				w.wantEntries("data")
				return
			}
			if connect.CodeOf(err) != connect.CodePermissionDenied {
				t.Errorf("got %v, want a denial", err)
			}
			w.wantEntries()
		})
	}
}

func TestLostClientChangesNothing(t *testing.T) {
	w := newWorld(t)
	requests := w.wholeRestore()
	for sent := range requests {
		_, _ = w.call(w.Dial(w.Server.SocketHandler(), ""), requests[:sent]...)
		w.wantEntries()
		w.check(w.Server.HostRestores.Restorer.CheckMount(w.root + "/data"))
	}
}

func TestHoldListsThePodsOfAllNamespaces(t *testing.T) {
	w := newWorld(t)
	addPod := func(name, node, path string, readOnly bool) {
		w.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: name, Name: name, UID: "pod"}, Spec: corev1.PodSpec{
			NodeName:   node,
			Volumes:    []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: w.root + path}}}},
			Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}},
		}})
	}
	addPod("reader", "n1", "/data/sub", true)
	addPod("reader-above", "n1", "", true)
	addPod("writer-above", "n1", "", false)
	addPod("neighbor", "n1", "/data2", false)
	addPod("remote", "n2", "/data", false)

	responses, err := w.call(w.Dial(w.Server.SocketHandler(), ""), w.wholeRestore()...)
	w.check(err)
	writes := map[string]bool{}
	for _, pod := range responses[2].GetPods() {
		writes[pod.GetName()] = pod.GetWrites()
	}
	if diff := cmp.Diff(map[string]bool{"reader": false, "writer-above": true}, writes); diff != "" {
		t.Errorf("Pods (-want +got):\n%s", diff)
	}
}

func TestRestoredPathStaysInBackups(t *testing.T) {
	w := newWorld(t)
	var included map[string]string
	w.Server.HostRestores.Include = func(disks map[string]string) error {
		included = disks
		return nil
	}

	_, err := w.call(w.Dial(w.Server.SocketHandler(), ""), w.wholeRestore()...)
	w.check(err)
	if len(included) != 1 || included[w.root+"/data"] == "" {
		t.Errorf("included = %v, want the path with its disk", included)
	}
}
