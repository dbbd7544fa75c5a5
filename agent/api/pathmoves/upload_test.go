package pathmoves_test

import (
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// newConfigWorld returns a world whose service mounts ./app.conf and ./data read-only.
func newConfigWorld(t *testing.T) *world {
	w := newWorld(t)
	paths := []string{"app.conf:ro", "data:ro", "data/order:ro"}
	w.MustApply(w.placement("shop", paths...) + "\n---\n" + w.deployment("shop", "web", paths...))
	return w
}

// uploaded returns the files in a Secret as NAME=TEXT, or "" if it does not exist.
func (w *world) uploaded(name string) string {
	row, exists := w.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: "shop", Name: name})
	if !exists {
		return ""
	}
	row, err := w.Backend.Store.Unsealed(row)
	w.check(err)
	secret, err := object.Decode[corev1.Secret](row)
	w.check(err)
	files, err := inplace.ParseUpload(secret.Data[inplace.UploadKey])
	w.check(err)

	var lines []string
	for _, f := range files {
		lines = append(lines, f.Path+"="+string(f.Data))
	}
	return strings.Join(lines, " ")
}

func TestSmallReadOnlyFilesStayAndAreUploaded(t *testing.T) {
	w := newConfigWorld(t)
	w.MustApply(w.placement("blog", "app.conf:ro"))

	w.check(w.move(false, "."))
	w.wantMounts("secret/file-app-conf:app.conf", "secret/dir-data:", "secret/file-data-order:order")
	w.wantFile("app.conf", "setting")
	for secret, want := range map[string]string{"file-app-conf": "app.conf=setting", "dir-data": "in= order=first"} {
		if got := w.uploaded(secret); got != want {
			t.Errorf("secret/%s has %q, want %q", secret, got, want)
		}
	}

	w.check(os.Remove(w.path("app.conf")))
	w.wantError(w.move(true, "."), "app.conf does not exist on node n1")
	w.write("app.conf", "edited")
	w.check(w.move(true, "."))
	w.wantMounts("./app.conf", "./data", "./data/order", "n1")
	w.wantFile("app.conf", "edited")
	if got := w.uploaded("file-app-conf"); got != "" {
		t.Errorf("the Secret still has %q", got)
	}
}

func TestFilesThatAreNotUploaded(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]func(*world){
		"large": func(w *world) { w.write("data/large", strings.Repeat("x", 1<<20)) },
		"link":  func(w *world) { w.check(os.Symlink(w.path("app.conf"), w.path("data/link"))) },
		"written below": func(w *world) {
			w.MustApply(w.placement("shop", "app.conf:ro", "data:ro", "data/order:ro", "data/in") + "\n---\n" + w.deployment("shop", "worker", "data/in"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newConfigWorld(t)
			setup(w)
			w.check(w.move(false, "data"))
			w.wantMounts("./app.conf", "dir-data:", "dir-data:order", "n1")
		})
	}
}

func TestFilesThatAnotherProjectWritesAreNotUploaded(t *testing.T) {
	w := newConfigWorld(t)
	w.MustApply(w.placement("certbot", "data"))

	w.wantError(w.move(false, "data"), "project certbot also mounts")
}
