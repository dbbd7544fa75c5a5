//go:build lab

package labtest

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/skein-dev/skein/internal/dev/testregistry"
)

// uncompressedLayer keeps go-containerregistry from compressing a layer. Compression would take
// most of the time of an import.
type uncompressedLayer struct {
	v1.Layer
	size int64
}

func (u uncompressedLayer) Digest() (v1.Hash, error)           { return u.DiffID() }
func (u uncompressedLayer) Compressed() (io.ReadCloser, error) { return u.Uncompressed() }
func (u uncompressedLayer) Size() (int64, error)               { return u.size, nil }
func (uncompressedLayer) MediaType() (types.MediaType, error) {
	return types.DockerUncompressedLayer, nil
}

// An imageSpec is an image that the test can derive variants from.
type imageSpec struct {
	config v1.ConfigFile
	layers []v1.Layer
}

func (l *lab) check(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

// debianImage loads an image built by "make images".
func (l *lab) debianImage(program string) imageSpec {
	l.Helper()
	return l.loadImage(filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), program+".tar"))
}

// loadImage reads an archive in the format of "docker save".
func (l *lab) loadImage(path string) imageSpec {
	l.Helper()
	img, err := tarball.ImageFromPath(path, nil)
	l.check(err)
	config, err := img.ConfigFile()
	l.check(err)
	layers, err := img.Layers()
	l.check(err)
	spec := imageSpec{config: v1.ConfigFile{OS: config.OS, Architecture: config.Architecture, Config: config.Config}}
	spec.config.RootFS.Type = "layers"
	for _, layer := range layers {
		r, err := layer.Uncompressed()
		l.check(err)
		size, err := io.Copy(io.Discard, r)
		l.check(err)
		l.check(r.Close())
		spec.layers = append(spec.layers, uncompressedLayer{layer, size})
	}
	return spec
}

// withFile returns the image with one more layer.
func (l *lab) withFile(spec imageSpec, file entry) imageSpec {
	spec.layers = append(slices.Clone(spec.layers), static.NewLayer(archive(l.T, file), types.DockerUncompressedLayer))
	return spec
}

// databaseImage returns a variant of spec that resembles a typical database image: it has a VOLUME,
// and an entrypoint that starts as root.
func (l *lab) databaseImage(spec imageSpec, entrypoint, volume string) imageSpec {
	l.Helper()
	script, err := os.ReadFile(filepath.Join("testdata/compose", entrypoint))
	l.check(err)
	spec = l.withFile(spec, entry{"entrypoint", 0o755, script})
	spec.config.Config.Entrypoint = []string{"/entrypoint"}
	spec.config.Config.User = ""
	spec.config.Config.Volumes = map[string]struct{}{volume: {}}
	return spec
}

// importServerImages imports the images that stay the same throughout TestComposeProjects.
func (l *lab) importServerImages() {
	l.Helper()
	redis := l.debianImage("redis")
	database := l.databaseImage(l.debianImage("postgres"), "postgres-entrypoint.sh", "/var/lib/postgresql/data")
	checked := database
	checked.config.Config.Healthcheck = &v1.HealthConfig{Test: []string{"CMD", "pg_isready", "-h", "localhost"}, Interval: 30 * time.Second}
	l.importImages(map[string]imageSpec{
		"nginx:1.22":              l.debianImage("nginx"),
		"apache:2.4":              l.debianImage("apache"),
		"python:3.11":             l.debianImage("python"),
		"redis:7":                 redis,
		"keyvalue:7":              l.databaseImage(redis, "redis-entrypoint.sh", "/data"),
		"database:15":             database,
		"database:15-healthcheck": checked,
	})
}

// importAppImages imports two Python images, with and without psql, under the tag "latest". The
// images store release in /etc/release, and run the code that a project mounts at /code.
func (l *lab) importAppImages(release string) {
	l.Helper()
	app, postgres := l.debianImage("python"), l.debianImage("postgres")
	app.config.Config = v1.Config{Cmd: []string{"python3", "main.py"}, WorkingDir: "/code", Env: postgres.config.Config.Env}
	psql := app
	psql.layers = slices.Concat(postgres.layers, app.layers[1:]) // both images have the same first layer
	file := entry{"etc/release", 0o644, []byte(release)}
	l.importImages(map[string]imageSpec{"app:latest": l.withFile(app, file), "app-psql:latest": l.withFile(psql, file)})
}

func (l *lab) assemble(spec imageSpec) v1.Image {
	l.Helper()
	img, err := mutate.ConfigFile(empty.Image, &spec.config)
	l.check(err)
	img, err = mutate.AppendLayers(img, spec.layers...)
	l.check(err)
	return img
}

// pushImage pushes an image to a registry that uses plain HTTP.
func (l *lab) pushImage(tag string, spec imageSpec, form testregistry.Form) {
	l.Helper()
	l.check(testregistry.Push(tag, l.assemble(spec), form))
}

func (l *lab) importImages(specs map[string]imageSpec) {
	l.Helper()
	images := map[refs.Reference]v1.Image{}
	for tag, spec := range specs {
		ref, err := refs.NewTag(tag)
		l.check(err)
		images[ref] = l.assemble(spec)
	}
	file := filepath.Join(l.TempDir(), "images.tar")
	l.check(tarball.MultiRefWriteToFile(file, images))
	l.skein("image", "import", file)
	l.check(os.Remove(file))
}
