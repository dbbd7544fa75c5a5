package releasefiles_test

import (
	"archive/tar"
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/releasefiles"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A cluster has the leader n1, and n2 and n3. The claim app is on n3, and its file conf contains "old".
type cluster struct {
	*apitest.World
	files     *releasefiles.Server
	dirs      map[string]string // of each node's versions
	health    map[string]backend.Health
	data      string // the volume's directory, on whichever node has it
	afterStep func()
}

type peers struct {
	apitest.NoPeers
	health map[string]backend.Health
}

func (p peers) Health() map[string]backend.Health { return p.health }

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{World: apitest.New(t), dirs: map[string]string{}, health: map[string]backend.Health{}, data: t.TempDir(), afterStep: func() {}}
	for _, name := range []string{"n1", "n2", "n3"} {
		c.dirs[name] = t.TempDir()
		c.health[name] = backend.Health{State: "alive"}
	}
	c.Backend.Cfg.Peers = peers{health: c.health}
	c.files = c.Server.ReleaseFiles
	c.files.SetStorage(c.dirs["n1"], c)
	c.files.SetPeers(c.dirs, c)

	c.putClaim("default")
	c.moveVolume("n3")
	c.setContent("old")
	return c
}

func (c *cluster) WithData(_ context.Context, _ *skeinv1.EditedVolume, use func(string) error) error {
	defer c.afterStep()
	return use(c.data)
}

func (c *cluster) check(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

func (c *cluster) putClaim(namespace string) {
	c.Put(&corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "app", UID: "claim"},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "pv"},
	})
}

func (c *cluster) moveVolume(node string) {
	v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv", UID: "volume"}}
	v.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: storage.VolumeDriver, VolumeHandle: "id"}
	v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "app"}
	storage.SetVolumeNode(v, node)
	c.Put(v)
}

func (c *cluster) setContent(content string) {
	c.check(os.WriteFile(filepath.Join(c.data, "conf"), []byte(content), 0o600))
}

func (c *cluster) content() string {
	content, _ := os.ReadFile(filepath.Join(c.data, "conf"))
	return string(content)
}

func indexOf(content string) release.FileIndex {
	sum, _ := fileindex.Sum(strings.NewReader(content))
	return release.FileIndex{"conf": sum}
}

func change(from, to string) release.FileWrite {
	return release.FileWrite{Namespace: "default", Claim: "app", From: indexOf(from), To: indexOf(to)}
}

// archiveOf returns an archive whose one file claims the given size.
func archiveOf(name string, size int64, content string) []byte {
	var archive bytes.Buffer
	_ = tar.NewWriter(&archive).WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600})
	return append(archive.Bytes(), content...)
}

func (c *cluster) send(conn *connect.Client, index release.FileIndex, archive []byte) error {
	stream, err := rpc.NewReleaseFileServiceClient(conn).UploadFiles(c.T.Context())
	c.check(err)
	start := &skeinv1.UploadFilesStart{Namespace: "default", Claim: "app", Index: index}
	_ = stream.Send(&skeinv1.UploadFilesRequest{Start: start, Chunk: archive}) // the response carries the error
	return apitest.ErrorOf(stream.CloseAndReceive())
}

func (c *cluster) upload(content string) {
	c.T.Helper()
	c.check(c.send(c.Dial(c.Server.SocketHandler(), ""), indexOf(content), archiveOf("conf", int64(len(content)), content)))
}

func (c *cluster) write(from, to string) {
	c.T.Helper()
	result, err := c.files.Write(c.T.Context(), change(from, to))
	if err != nil || result.Written != 1 || c.content() != to {
		c.T.Fatalf("got %+v, error %v and content %q, want %q to be written", result, err, c.content(), to)
	}
}

// wantStored checks the numbers of files in the stores of n1, n2 and n3.
func (c *cluster) wantStored(want ...int) {
	c.T.Helper()
	var got []int
	for _, name := range []string{"n1", "n2", "n3"} {
		found, _ := filepath.Glob(c.dirs[name] + "/*/*")
		got = append(got, len(found))
	}
	if !slices.Equal(got, want) {
		c.T.Fatalf("the nodes store %v files, want %v", got, want)
	}
}

func (c *cluster) wantMissing(w release.FileWrite, want ...string) {
	c.T.Helper()
	if got, err := c.files.Missing(c.T.Context(), w); err != nil || !slices.Equal(got, want) {
		c.T.Fatalf("Missing returned %v and error %v, want %v", got, err, want)
	}
}

func TestUndoSurvivesLostHolder(t *testing.T) {
	c := newCluster(t)
	c.upload("new")
	c.wantStored(1, 0, 1)
	c.write("old", "new")
	c.wantStored(2, 0, 2)

	c.health["n3"] = backend.Health{State: "dead"}
	c.moveVolume("n2")
	c.wantMissing(change("new", "old"))
	c.write("new", "old")
}

func TestVerifyDeletesDamagedVersions(t *testing.T) {
	c := newCluster(t)
	c.upload("new")
	damage := func(node string) {
		found, _ := filepath.Glob(c.dirs[node] + "/*/*")
		stored, err := os.ReadFile(found[0])
		c.check(err)
		c.check(os.WriteFile(found[0], bytes.Replace(stored, []byte("new"), []byte("nev"), 1), 0o600))
	}

	damage("n3")
	c.check(c.files.Verify(t.Context(), change("old", "new")))
	c.wantStored(1, 0, 0)
	c.wantMissing(change("old", "new"))

	damage("n1")
	c.check(c.files.Verify(t.Context(), change("old", "new")))
	c.wantMissing(change("old", "new"), "conf")
}

func TestRetain(t *testing.T) {
	c := newCluster(t)
	advance := c.StopClock()
	c.upload("listed")
	c.upload("abandoned")
	advance(2 * time.Hour)
	c.upload("recent")
	history := map[string][]release.FileIndex{"app": {indexOf("old"), indexOf("listed")}}

	c.check(c.files.Retain(t.Context(), "default", history))
	c.wantStored(2, 0, 2)
	c.wantMissing(change("old", "abandoned"), "conf")

	c.health["n3"] = backend.Health{State: "dead"}
	c.check(c.files.Retain(t.Context(), "default", history))
	c.wantStored(2, 1, 2)
}

func TestOnlyPendingFilesNeedVersions(t *testing.T) {
	c := newCluster(t)
	c.wantMissing(change("old", "new"), "conf")
	if _, err := c.files.Write(t.Context(), change("old", "new")); err == nil {
		t.Error("a write without the new version succeeded")
	}

	for content, want := range map[string]release.FileResult{"new": {}, "from the service": {Conflict: "conf"}} {
		c.setContent(content)
		c.wantMissing(change("old", "new"))
		if got, err := c.files.Write(t.Context(), change("old", "new")); err != nil || got != want {
			t.Errorf("with content %q, got %+v and error %v, want %+v", content, got, err, want)
		}
	}
}

func TestMoveDuringWriteFailsIt(t *testing.T) {
	c := newCluster(t)
	c.upload("new")
	c.afterStep = func() {
		if c.content() == "new" {
			c.moveVolume("n2")
		}
	}

	if _, err := c.files.Write(t.Context(), change("old", "new")); err == nil {
		t.Fatal("a write to the former owner succeeded")
	}
	c.setContent("old") // the move did not include the write
	c.write("old", "new")
}

func TestBadUploadStoresNothing(t *testing.T) {
	c := newCluster(t)
	conn := c.Dial(c.Server.SocketHandler(), "")
	sum := indexOf("new")["conf"]

	tests := []struct {
		index   release.FileIndex
		archive []byte
		want    string
	}{
		{indexOf("new"), nil, "incomplete"},
		{indexOf("new"), archiveOf("conf", 3, "ne"), "ends within conf"},
		{indexOf("new"), archiveOf("conf", 3, "NEW"), "changed while"},
		{indexOf("new"), archiveOf("other", 3, "new"), "unexpected entry"},
		{indexOf("new"), archiveOf("conf", 1<<60, ""), "no room"},
		{release.FileIndex{"../conf": sum}, archiveOf("../conf", 3, "new"), "not a valid path"},
		{release.FileIndex{"conf": "../../ab"}, archiveOf("conf", 3, "new"), "invalid checksum"},
		{release.FileIndex{"a": sum, "b": sum}, archiveOf("a", 65<<20, ""), "64 MiB"},
	}
	for _, test := range tests {
		if err := c.send(conn, test.index, test.archive); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got %v, want %q", err, test.want)
		}
		c.wantStored(0, 0, 0)
	}

	c.upload("new")
	c.write("old", "new")
}

func TestClientsNeedEditRoleInNamespace(t *testing.T) {
	c := newCluster(t)
	c.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: bank}}")
	dialAs := func(role, namespace string) *connect.Client {
		token, err := c.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role, Namespace: namespace})
		c.check(err)
		return c.Dial(c.Server.ClientHandler(), token.GetToken())
	}
	upload := func(user *connect.Client) error { return c.send(user, indexOf("new"), archiveOf("conf", 3, "new")) }
	write := func(user *connect.Client) error {
		req := &skeinv1.WriteFilesRequest{Namespace: "default", Claim: "app", From: indexOf("old"), To: indexOf("new")}
		return apitest.ErrorOf(rpc.NewReleaseFileServiceClient(user).WriteFiles(t.Context(), req))
	}
	check := func(user *connect.Client) error {
		req := &skeinv1.CheckFilesRequest{Namespace: "default", Claim: "app", From: indexOf("new"), To: indexOf("old")}
		return apitest.ErrorOf(rpc.NewReleaseFileServiceClient(user).CheckFiles(t.Context(), req))
	}

	for _, call := range []func(*connect.Client) error{upload, write, check} {
		apitest.WantError(t, call(dialAs("view", "default")), connect.CodePermissionDenied, backend.ExitDenied)
		apitest.WantError(t, call(dialAs("edit", "bank")), connect.CodePermissionDenied, backend.ExitDenied)
		c.check(call(dialAs("edit", "default")))
	}
	if got := c.content(); got != "new" {
		t.Errorf("got the content %q, want the upload", got)
	}
}

func TestOtherNamespaceReachesNeitherVersionsNorVolume(t *testing.T) {
	c := newCluster(t)
	c.upload("new")
	c.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: bank}}")
	c.putClaim("bank") // it names the volume of default/app

	w := change("old", "new")
	w.Namespace = "bank"
	c.wantMissing(w, "conf")

	w.To = nil
	w.Delete = true
	if _, err := c.files.Write(t.Context(), w); err == nil || c.content() != "old" {
		t.Errorf("got error %v and content %q, want a refusal", err, c.content())
	}
}

func TestOnlyVotersAccessVersions(t *testing.T) {
	c := newCluster(t)
	ctx := t.Context()
	peer := rpc.NewReleaseFilePeerServiceClient(c.Dial(c.Server.NodeHandler(), ""))
	stream, err := peer.ImportFileVersions(ctx)
	c.check(err)

	for name, err := range map[string]error{
		"list":   apitest.ErrorOf(peer.ListFileVersions(ctx, &skeinv1.ListFileVersionsRequest{})),
		"delete": apitest.ErrorOf(peer.DeleteFileVersions(ctx, &skeinv1.DeleteFileVersionsRequest{})),
		"export": apitest.FirstError(peer.ExportFileVersions(ctx, &skeinv1.ExportFileVersionsRequest{})),
		"import": apitest.ErrorOf(stream.CloseAndReceive()),
		"edit":   apitest.ErrorOf(peer.EditVolume(ctx, &skeinv1.EditVolumeRequest{})),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("%s: got %v, want PermissionDenied", name, err)
		}
	}
}

func TestVersionsAreRemovedWithTheirNamespace(t *testing.T) {
	c := newCluster(t)
	c.upload("new")
	c.check(c.files.Sweep(t.Context()))
	c.wantStored(1, 0, 1)

	c.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "recreated"}})
	c.wantMissing(change("old", "new"), "conf")
	c.check(c.files.Sweep(t.Context()))
	c.wantStored(0, 0, 1) // n3 sweeps its own store
}
