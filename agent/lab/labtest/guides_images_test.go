//go:build lab

package labtest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"testing"

	refs "github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// A guideImageSet maps the image names in the guides to archives of their stand-ins.
type guideImageSet map[string]string

// builtImage is the image that the fake docker returns for every build.
const builtImage = "web:v1"

// guideImages builds the stand-in images, so that the guides run without a registry. The images
// share one layer, which contains the demo server, the host's shell, a few utilities and fake
// PostgreSQL clients.
func guideImages(t *testing.T) guideImageSet {
	t.Helper()
	files := hostPrograms(t, "sh", "cat", "echo", "env", "printenv", "sleep", "sync")
	files["bin/demo"] = filepath.Join(guideRepo, "bin", "payload", "demo")
	files["bin/psql"] = "testdata/guides/image/psql"
	files["bin/pg_isready"] = "testdata/guides/image/pg_isready"
	layer := guideLayer(t, files)

	images := guideImageSet{}
	for ref, config := range map[string]v1.Config{
		"nginx:1.27":               {Cmd: []string{"demo"}, Env: []string{"PORT=80"}},
		"nginx:1.28":               {Cmd: []string{"demo"}, Env: []string{"PORT=80"}},
		"miniflux/miniflux:2.2.17": {Cmd: []string{"demo"}},
		"miniflux/miniflux:latest": {Cmd: []string{"demo"}},
		"postgres:18":              {Cmd: []string{"demo"}, Env: []string{"PORT=5432"}},
		"busybox:1.37":             {Cmd: []string{"sh"}},
		builtImage:                 {Cmd: []string{"demo"}},
	} {
		config.Env = append(config.Env, "PATH=/bin", "IMAGE="+ref)
		images[ref] = saveGuideImage(t, ref, empty.Image, layer, config)
	}
	return images
}

// hostPrograms maps the paths of programs and their libraries in an image to the host's files.
func hostPrograms(t *testing.T, programs ...string) map[string]string {
	t.Helper()
	files := map[string]string{}
	library := regexp.MustCompile(`\s/(\S+) \(0x`)
	for _, program := range programs {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Fatal(err)
		}
		files["bin/"+program] = path

		out, _ := exec.CommandContext(t.Context(), "ldd", path).Output() // fails for a static program
		for _, m := range library.FindAllStringSubmatch(string(out), -1) {
			files[m[1]] = "/" + m[1]
		}
	}
	return files
}

// realPostgres returns an archive of Debian's PostgreSQL that starts like the official image.
func realPostgres(t *testing.T) string {
	t.Helper()
	base, err := tarball.ImageFromPath(filepath.Join(cmp.Or(os.Getenv("SKEIN_IMAGES"), guideRepo+"/.cache/images"), "postgres.tar"), nil)
	if err != nil {
		t.Fatalf("read the output of \"make images\": %v", err)
	}
	file, err := base.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	config := file.Config
	config.User = ""
	config.Cmd = []string{"/entrypoint"}
	return saveGuideImage(t, "postgres:18", base, guideLayer(t, map[string]string{"entrypoint": "testdata/guides/image/entrypoint"}), config)
}

// guideLayer builds a layer of executable files. files maps paths in the image to paths on the host.
func guideLayer(t *testing.T, files map[string]string) v1.Layer {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		data, err := os.ReadFile(files[path])
		if err != nil {
			t.Fatal(err)
		}
		if err := w.WriteHeader(&tar.Header{Name: path, Mode: 0o755, Size: int64(len(data))}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(data); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(buf.Bytes())), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithCompressedCaching)
	if err != nil {
		t.Fatal(err)
	}
	return layer
}

// saveGuideImage adds a layer and a configuration to base, and returns the path of the archive.
func saveGuideImage(t *testing.T, ref string, base v1.Image, layer v1.Layer, config v1.Config) string {
	t.Helper()
	image, err := mutate.AppendLayers(base, layer)
	if err != nil {
		t.Fatal(err)
	}
	file, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	file.OS = "linux"
	file.Architecture = runtime.GOARCH
	file.Config = config
	if image, err = mutate.ConfigFile(image, file); err != nil {
		t.Fatal(err)
	}
	tag, err := refs.NewTag(ref)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "image.tar")
	if err := tarball.WriteToFile(path, tag, image); err != nil {
		t.Fatal(err)
	}
	return path
}
