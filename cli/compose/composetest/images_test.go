//go:build lab

package composetest

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"go.yaml.in/yaml/v3"

	"github.com/skein-dev/skein/internal/dev/testregistry"
)

// registry serves the images of the scenarios on the loopback interface.
type registry struct {
	server  *httptest.Server
	address string
	base    v1.Layer
}

// imageSpec is the content of a scenario's image file. It describes changes to the base image.
type imageSpec struct {
	Config map[string]any // fields of the image configuration, as in "docker image inspect"
	Files  []imageFile
}

type imageFile struct {
	Path     string // a directory if it ends with a slash
	Text     string
	Link     string
	Mode     int64
	UID, GID int
}

func startRegistry(t *testing.T) *registry {
	t.Helper()
	r := &registry{server: httptest.NewServer(testregistry.New())}
	t.Cleanup(r.server.Close)
	r.address = strings.Replace(r.server.Listener.Addr().String(), "127.0.0.1", "localhost", 1)
	var err error
	if r.base, err = newLayer(baseFiles(t)); err != nil {
		t.Fatal(err)
	}
	if err := r.write(r.baseImage(), imageSpec{}); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *registry) baseImage() string { return r.address + "/base:1" }

// baseFiles returns the files of the base image: busybox, testdata/bin and testdata/udp.
func baseFiles(t *testing.T) []imageFile {
	t.Helper()
	files := []imageFile{
		{Path: "bin/"},
		{Path: "etc/"},
		{Path: "home/"},
		{Path: "run/"},
		{Path: "var/"},
		{Path: "var/run", Link: "../run"},
		{Path: "tmp/", Mode: 0o1777},
		{Path: "root/", Mode: 0o700},
		{Path: "home/app/", UID: 1000, GID: 1000},
		{Path: "etc/passwd", Text: "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"},
		{Path: "etc/group", Text: "root:x:0:\naudio:x:29:\nstaff:x:50:app\napp:x:1000:\nnogroup:x:65534:\n"},
	}
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		t.Fatalf("install busybox-static: %v", err)
	}
	applets, err := exec.Command(busybox, "--list").Output()
	if err != nil {
		t.Fatal(err)
	}
	for applet := range strings.FieldsSeq(string(applets)) {
		if applet != "busybox" {
			files = append(files, imageFile{Path: "bin/" + applet, Link: "busybox"})
		}
	}
	udp := filepath.Join(t.TempDir(), "udp")
	build := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w", "-o", udp, "./testdata/udp")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build testdata/udp: %v\n%s", err, out)
	}
	scripts, _ := filepath.Glob("testdata/bin/*")
	for _, program := range append(scripts, busybox, udp) {
		data, err := os.ReadFile(program)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, imageFile{Path: "bin/" + filepath.Base(program), Text: string(data), Mode: 0o755})
	}
	return files
}

func newLayer(files []imageFile) (v1.Layer, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, f := range files {
		h := &tar.Header{Name: strings.TrimPrefix(f.Path, "/"), Mode: 0o644, Uid: f.UID, Gid: f.GID, Size: int64(len(f.Text))}
		switch {
		case strings.HasSuffix(f.Path, "/"):
			h.Typeflag = tar.TypeDir
			h.Mode = 0o755
		case f.Link != "":
			h.Typeflag = tar.TypeSymlink
			h.Linkname = f.Link
		}
		if f.Mode != 0 {
			h.Mode = f.Mode
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := io.WriteString(w, f.Text); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive.Bytes())), nil }
	return tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
}

// push builds the image that the file at path describes, and stores it under a reference.
func (r *registry) push(reference, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	decoder := yaml.NewDecoder(f)
	decoder.KnownFields(true)
	var spec imageSpec
	if err := decoder.Decode(&spec); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return r.write(reference, spec)
}

func (r *registry) write(reference string, spec imageSpec) error {
	config := v1.Config{Cmd: []string{"idle"}}
	overrides, err := json.Marshal(spec.Config)
	if err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(overrides))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&config); err != nil {
		return fmt.Errorf("configuration of %s: %w", reference, err)
	}
	layers := []v1.Layer{r.base}
	if len(spec.Files) > 0 {
		layer, err := newLayer(spec.Files)
		if err != nil {
			return err
		}
		layers = append(layers, layer)
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, Config: config, RootFS: v1.RootFS{Type: "layers"},
	})
	if err != nil {
		return err
	}
	if image, err = mutate.AppendLayers(image, layers...); err != nil {
		return err
	}
	ref, err := name.ParseReference(reference, name.Insecure)
	if err != nil {
		return err
	}
	return remote.Write(ref, image)
}
