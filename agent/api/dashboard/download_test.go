package dashboard_test

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/protocol/websession"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	oddName   = markup + "\n\xff\".html"
	inData    = "?ns=default&name=nightly&data=%2Fsrv%2Fweb%2Fdata"
	inUploads = "?ns=default&name=nightly&data=uploads"
)

var snapshotContents = map[string]string{
	oddName: "<script>alert(1)</script>", "empty": "", "large": strings.Repeat("0123456789", 100_000),
	"damaged": "short", "damaged-large": strings.Repeat("x", 1<<20),
}

// snapshotFiles has the same files in each snapshot. It notices the damage of a file only after sending it.
type snapshotFiles struct{ directories.Node }

func (snapshotFiles) List(context.Context, *skeinv1.DirectorySnapshotPath) (*skeinv1.SnapshotListing, error) {
	return &skeinv1.SnapshotListing{Entries: []*skeinv1.SnapshotEntry{
		{Name: []byte(oddName), Mode: 0o100640, Size: 25}, {Name: []byte("sub"), Mode: 0o040755}, {Name: []byte("link"), Mode: 0o120777},
	}}, nil
}

func (snapshotFiles) Read(_ context.Context, p *skeinv1.DirectorySnapshotPath, w io.Writer) ([]string, error) {
	name := string(p.GetPath())
	content, exists := snapshotContents[name]
	header := &tar.Header{Name: name, Typeflag: tar.TypeReg, Size: int64(len(content))}
	if name == "sub" {
		header.Typeflag = tar.TypeDir
	} else if !exists {
		return nil, fs.ErrNotExist
	}

	archive := tar.NewWriter(w)
	_ = archive.WriteHeader(header)
	_, _ = io.WriteString(archive, content)
	_ = archive.Close()
	if strings.HasPrefix(name, "damaged") {
		_, _ = w.Write(make([]byte, 1<<20)) // pushes the whole file out of any buffer
		return nil, errors.New("the file is damaged")
	}
	return nil, nil
}

// withSnapshots gives the project the snapshots "nightly" of the host path ./data and of the mirrored claim uploads.
func withSnapshots(f *fixture) *fixture {
	ready := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	f.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Status: corev1.NodeStatus{Conditions: ready}})
	snapshot := storage.Snapshot{ID: "1", Name: "nightly", At: time.Now(), Reason: storage.SnapshotByUser, Phase: storage.SnapshotReady, Nodes: []string{"n1"}}

	f.Put(&placement.ProjectPlacement{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: inplace.Name, UID: "placement"},
		Spec:       inplace.Spec{Node: "n1", Directory: "/srv/web", Paths: []inplace.Path{{Path: "/srv/web/data"}}},
	})
	f.Put(&directory.State{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: directory.Name, UID: "directories"},
		Unsaved:    []directory.Member{{Name: "/srv/" + markup, Node: "n1", Problem: "it is too large"}},
		Snapshots:  []directory.Snapshot{{Snapshot: snapshot, Members: []directory.Member{{Name: "/srv/web/data", Label: "./data", Node: "n1"}}}},
	})

	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "uploads", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: true})
	storage.BindClaim(claim, v)
	f.Put(v)
	f.Put(claim)
	f.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s"}, VolumeUID: v.UID, Mirror: &storage.MirrorState{Snapshots: []storage.Snapshot{snapshot}}})

	var files snapshotFiles
	f.Server.Directories.Local = files
	f.Server.Cfg.ListSnapshot = func(ctx context.Context, _, _, _ string) (*skeinv1.SnapshotListing, error) {
		return files.List(ctx, nil)
	}
	f.Server.Cfg.PackSnapshot = func(ctx context.Context, _, _, path string, w io.Writer) ([]string, error) {
		return files.Read(ctx, &skeinv1.DirectorySnapshotPath{Path: []byte(path)}, w)
	}
	return f
}

func TestSnapshotFileNamesAreText(t *testing.T) {
	editor := withSnapshots(withProject(populated(t))).user("edit", "default")

	page := awaitContent(t, editor.stream(projectPage), "snapshot?data=uploads")
	wantText(t, page, "snapshot?data=%2Fsrv%2Fweb%2Fdata&amp;name=nightly", "./data", "an undo cannot return /srv/&lt;img")
	wantNoText(t, page, markup)

	for _, query := range []string{inData, inUploads} {
		page = awaitContent(t, editor.stream("snapshot"+query+"&path="+url.QueryEscape(markup)), "symbolic link")
		wantText(t, page, `&lt;img src=x id=injected&gt;\n\xff\&#34;.html`, "%0A%FF%22.html", "rw-r-----", "25 B", "sub/</a>")
		wantNoText(t, page, markup, "link</a>")
	}
}

func (u *user) download(query, name string) (*http.Response, string, error) {
	resp := u.do(http.MethodGet, websession.PathDashboard+"download"+query+"&path="+url.QueryEscape(name), "text/html", "")
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, string(body), err
}

func TestDownloadIsNeverAPage(t *testing.T) {
	editor := withSnapshots(populated(t)).user("edit", "default")

	for _, query := range []string{inData, inUploads} {
		for name, saved := range map[string]string{oddName: markup + "_\uFFFD\".html", "empty": "empty", "large": "large"} {
			resp, body, err := editor.download(query, name)
			if err != nil || body != snapshotContents[name] {
				t.Fatalf("%q: got %.80q and the error %v", name, body, err)
			}

			h := resp.Header
			kind, params, _ := mime.ParseMediaType(h.Get("Content-Disposition"))
			isInert := h.Get("Content-Type") == "application/octet-stream" && h.Get("X-Content-Type-Options") == "nosniff" &&
				strings.HasPrefix(h.Get("Content-Security-Policy"), "sandbox;")
			if kind != "attachment" || params["filename"] != saved || !isInert {
				t.Errorf("%q has the headers %v", name, h)
			}
		}
	}
}

func TestFailedDownloadIsNeverComplete(t *testing.T) {
	editor := withSnapshots(populated(t)).user("edit", "default")

	for name, want := range map[string]string{"damaged": "the file is damaged", "sub": "only a regular file", "<b>": "does not exist"} {
		resp, body, _ := editor.download(inData, name)
		if resp.StatusCode == http.StatusOK || !strings.Contains(body, want) || !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/plain") {
			t.Errorf("%s: got %s, %v and %q, want the text %q", name, resp.Status, resp.Header, body, want)
		}
	}
	if _, body, err := editor.download(inData, "damaged-large"); err == nil {
		t.Errorf("a damaged file has arrived as complete, with %d bytes", len(body))
	}
}

func TestSnapshotFilesNeedExec(t *testing.T) {
	f := withSnapshots(withProject(populated(t)))

	for _, u := range []*user{f.user("view", ""), f.user("edit", "secret")} {
		for _, page := range []string{"snapshot" + inData, "snapshot" + inUploads, "download" + inData + "&path=large", "download" + inUploads + "&path=large"} {
			if status, body := u.get(page); status != http.StatusForbidden || !strings.Contains(body, "exec") {
				t.Errorf("%s: got the status %d and %.200q, want a refusal that names exec", page, status, body)
			}
		}
	}
	_, page := f.user("view", "").get(projectPage)
	wantNoText(t, page, "nightly")
}
