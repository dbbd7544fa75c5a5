//go:build kernel

package image

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func hello(t testing.TB) []byte { return layer(t, dir("bin/"), file("bin/demo", "a program")) }

func TestImportCompressedArchive(t *testing.T) {
	t.Parallel()
	for name, pack := range map[string]func(testing.TB, []byte) []byte{"plain": asIs, "gzip": gz, "zstd": zst} {
		t.Run(name, func(t *testing.T) {
			b := newBuilder(t)
			d := b.image(runtime.GOARCH, pack, nil, hello(t))
			s := open(t, t.TempDir())
			got := load(t, s, pack(t, b.layout(map[string]ocispec.Descriptor{"docker.io/skein/demo:v1": d})))
			if len(got) != 1 || got[0].Reference != "skein/demo:v1" || got[0].Digest != d.Digest.String() {
				t.Fatalf("imported %+v, want skein/demo:v1 as %s", got, d.Digest)
			}
			if !s.Has(t.Context(), got[0].Digest) {
				t.Error("Has() = false after Import")
			}
			desc, err := s.Resolve(t.Context(), "docker.io/skein/demo:v1")
			must(t, err)
			if diff := cmp.Diff(got[0].Descriptor, desc); diff != "" {
				t.Errorf("resolved (-imported +resolved):\n%s", diff)
			}
			root := mounted(t, s, "k", desc.Digest)
			if diff := cmp.Diff(map[string]string{"bin": "dir", "bin/demo": "a program"}, readDirTree(t, root)); diff != "" {
				t.Errorf("root (-want +got):\n%s", diff)
			}
		})
	}
}

// dockerSave returns an archive in the legacy docker save format, without an OCI layout.
func dockerSave(t testing.TB, tags []string, layers ...[]byte) []byte {
	t.Helper()
	cfg := ocispec.Image{Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: ocispec.RootFS{Type: "layers"}}
	var list []entry
	m := savedImage{RepoTags: tags}
	for i, l := range layers {
		cfg.RootFS.DiffIDs = append(cfg.RootFS.DiffIDs, digest.FromBytes(l))
		name := fmt.Sprintf("%064d/layer.tar", i)
		if i > 0 && bytes.Equal(l, layers[i-1]) { // a repeated layer is stored as a link
			list = append(list, symlink(name, path.Join("..", m.Layers[i-1])))
		} else {
			list = append(list, file(path.Dir(name)+"/VERSION", "1.0"), file(path.Dir(name)+"/json", "{}"), file(name, string(l)))
		}
		m.Layers = append(m.Layers, name)
	}
	data, err := json.Marshal(cfg)
	must(t, err)
	m.Config = digest.FromBytes(data).Encoded() + ".json"
	list = append(list, file(m.Config, string(data)))
	data, err = json.Marshal([]savedImage{m})
	must(t, err)
	return layer(t, append(list, file("manifest.json", string(data)), file("repositories", "{}"))...)
}

func TestImportLegacyDockerSave(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	top := layer(t, file("etc/motd", "hi"))
	got := load(t, s, dockerSave(t, []string{"web:1", "web"}, hello(t), top, top))
	if len(got) != 2 || got[0].Reference != "web:1" || got[1].Reference != "web:latest" || got[0].Digest != got[1].Digest {
		t.Fatalf("imported %+v, want web:1 and web:latest with one digest", got)
	}
	want := map[string]string{"bin": "dir", "bin/demo": "a program", "etc": "dir", "etc/motd": "hi"}
	if diff := cmp.Diff(want, readDirTree(t, mounted(t, s, "k", got[0].Digest))); diff != "" {
		t.Errorf("root (-want +got):\n%s", diff)
	}
	list, err := s.List(t.Context())
	must(t, err)
	if diff := cmp.Diff([]Image{{References: []string{"web:1", "web:latest"}, Digest: got[0].Digest, Size: got[0].Size}}, list, cmpopts.IgnoreFields(Image{}, "Used")); diff != "" {
		t.Errorf("list (-want +got):\n%s", diff)
	}
}

// crane, ko and similar tools write the manifest.json of docker save, but name the files differently.
func TestImportWithCompressedLayers(t *testing.T) {
	t.Parallel()
	for name, compress := range map[string]func(testing.TB, []byte) []byte{"layer.tar.gz": gz, "layer.tgz": gz, "layer.tar.zst": zst} {
		t.Run(name, func(t *testing.T) {
			config, err := json.Marshal(ocispec.Image{
				Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH},
				RootFS:   ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(hello(t))}},
			})
			must(t, err)
			configName := digest.FromBytes(config).String()
			manifest, err := json.Marshal([]savedImage{{Config: configName, RepoTags: []string{"web:1"}, Layers: []string{name}}})
			must(t, err)
			s := open(t, t.TempDir())
			got := load(t, s, layer(t, file(configName, string(config)), file(name, string(compress(t, hello(t)))), file("manifest.json", string(manifest))))
			if diff := cmp.Diff(map[string]string{"bin": "dir", "bin/demo": "a program"}, readDirTree(t, mounted(t, s, "k", got[0].Digest))); diff != "" {
				t.Errorf("root (-want +got):\n%s", diff)
			}
		})
	}
}

func TestUseHasHourResolution(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, _ := simple(t, "web:1", hello(t))
	load(t, s, archive)
	usedAt := func() time.Time {
		list, err := s.List(t.Context())
		must(t, err)
		return list[0].Used
	}
	start := usedAt()
	if since := time.Since(start); since < 0 || since > time.Minute {
		t.Errorf("Used of a new image is %v ago, want the time of the import", since)
	}
	must(t, s.Use(t.Context(), "web:1", start.Add(30*time.Minute)))
	if got := usedAt(); !got.Equal(start) {
		t.Errorf("Used advanced by %v, want no update within an hour", got.Sub(start))
	}
	for _, later := range []time.Duration{2 * time.Hour, 90 * time.Minute} { // the second value sets the clock back
		must(t, s.Use(t.Context(), "docker.io/library/web:1", start.Add(later)))
		if got := usedAt(); !got.Equal(start.Add(later)) {
			t.Errorf("Used advanced by %v, want %v", got.Sub(start), later)
		}
	}
	if err := s.Use(t.Context(), "nobody:1", start); !errors.Is(err, ErrNotFound) {
		t.Errorf("unknown reference: got %v, want %v", err, ErrNotFound)
	}
}

func TestImportIsIdempotent(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive := dockerSave(t, []string{"web:1"}, hello(t))
	first := load(t, s, archive)
	if diff := cmp.Diff(first, load(t, s, archive)); diff != "" {
		t.Errorf("second import (-first +second):\n%s", diff)
	}
}

func TestImportMovesTag(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	one, first := simple(t, "web:1", hello(t))
	two, second := simple(t, "web:1", layer(t, file("other", "thing")))
	load(t, s, one)
	load(t, s, two)
	desc, err := s.Resolve(t.Context(), "web:1")
	must(t, err)
	if desc.Digest != second {
		t.Errorf("web:1 is %s, want %s", desc.Digest, second)
	}
	// A workload may roll back to the first image, which is in no registry.
	previous := "web:1@" + first
	for range 2 {
		must(t, s.Collect(t.Context()))
		if desc, err := s.Resolve(t.Context(), previous); err != nil || desc.Digest != first || !s.Has(t.Context(), first) || !s.Has(t.Context(), second) {
			t.Errorf("after Collect: Resolve(%s) = %s, %v; Has(first) = %t, Has(second) = %t; want both images kept", previous, desc.Digest, err, s.Has(t.Context(), first), s.Has(t.Context(), second))
		}
		load(t, s, two)
	}
	must(t, s.Remove(t.Context(), previous))
	must(t, s.Collect(t.Context()))
	if s.Has(t.Context(), first) || !s.Has(t.Context(), second) {
		t.Errorf("after untagging the first image: Has(first) = %t, Has(second) = %t; want false, true", s.Has(t.Context(), first), s.Has(t.Context(), second))
	}
}

func TestImportIndex(t *testing.T) {
	t.Parallel()
	other := "arm64"
	if runtime.GOARCH == other {
		other = "amd64"
	}
	b := newBuilder(t)
	ours := b.image(runtime.GOARCH, gz, nil, hello(t))
	theirs := b.image(other, gz, nil, layer(t, file("bin/demo", "for another processor")))
	ours.Platform = &ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}
	theirs.Platform = &ocispec.Platform{OS: "linux", Architecture: other}
	signature := b.json(ocispec.Manifest{Config: b.add([]byte("{}"), "application/vnd.example"), Layers: []ocispec.Descriptor{b.add([]byte("x"), "application/vnd.in-toto+json")}}, ocispec.MediaTypeImageManifest)
	index := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex, Manifests: []ocispec.Descriptor{signature, theirs, ours}}
	index.SchemaVersion = 2
	root := b.json(index, ocispec.MediaTypeImageIndex)
	s := open(t, t.TempDir())
	got := load(t, s, b.layout(map[string]ocispec.Descriptor{"multi:1": root}))
	if len(got) != 1 || got[0].Digest != root.Digest.String() || got[0].MediaType != ocispec.MediaTypeImageIndex {
		t.Fatalf("imported %+v, want the index %s", got, root.Digest)
	}
	must(t, s.Collect(t.Context()))
	if text := readDirTree(t, mounted(t, s, "k", got[0].Digest))["bin/demo"]; text != "a program" {
		t.Errorf("bin/demo is %q, want this platform's", text)
	}
	if !s.Has(t.Context(), theirs.Digest.String()) {
		t.Errorf("the other platform's image was not kept")
	}
}

// The platform in an image's configuration is unreliable, so the platform in the index takes
// precedence, and an image that has no alternatives is always accepted.
func TestPlatformSelection(t *testing.T) {
	t.Parallel()
	other := "arm64"
	if runtime.GOARCH == other {
		other = "amd64"
	}
	const noPlatform = "no image for linux/"
	type platforms struct{ index, config string } // architectures; index is "" if unspecified
	tests := map[string]struct {
		images []platforms // if alone is set, only the first, without an index
		alone  bool
		want   string // contents of the selected image's file, or the error
	}{
		"sole manifest with foreign config": {[]platforms{{"", other}}, true, "0"},
		"index overrides config":            {[]platforms{{other, other}, {runtime.GOARCH, other}}, false, "1"},
		"sole entry without platform":       {[]platforms{{"", other}}, false, "0"},
		"config decides without platforms":  {[]platforms{{"", other}, {"", runtime.GOARCH}}, false, "1"},
		"all configs foreign":               {[]platforms{{"", other}, {"", "s390x"}}, false, noPlatform},
		"all index entries foreign":         {[]platforms{{other, runtime.GOARCH}}, false, noPlatform},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			b := newBuilder(t)
			index := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex}
			index.SchemaVersion = 2
			for i, img := range tt.images {
				d := b.image(img.config, gz, nil, layer(t, file("which", fmt.Sprint(i))))
				if img.index != "" {
					d.Platform = &ocispec.Platform{OS: "linux", Architecture: img.index}
				}
				index.Manifests = append(index.Manifests, d)
			}
			root := index.Manifests[0]
			if !tt.alone {
				root = b.json(index, ocispec.MediaTypeImageIndex)
			}
			s := open(t, t.TempDir())
			list, err := s.Import(t.Context(), bytes.NewReader(b.layout(map[string]ocispec.Descriptor{"some:1": root})))
			if tt.want == noPlatform {
				if err == nil || !strings.Contains(err.Error(), noPlatform+runtime.GOARCH) {
					t.Errorf("got %v, want %s", err, noPlatform)
				}
				return
			}
			must(t, err)
			if got := readDirTree(t, mounted(t, s, "k", list[0].Digest))["which"]; got != tt.want {
				t.Errorf("selected image %s, want %s", got, tt.want)
			}
		})
	}
}

func TestImportNonDistributableLayers(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{
		"application/vnd.oci.image.layer.nondistributable.v1.tar+gzip", "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
	} {
		b := newBuilder(t)
		d := b.image(runtime.GOARCH, gz, nil, hello(t))
		var m ocispec.Manifest
		must(t, json.Unmarshal(b.blobs[d.Digest], &m))
		m.Layers[0].MediaType = kind
		s := open(t, t.TempDir())
		got := load(t, s, b.layout(map[string]ocispec.Descriptor{"some:1": b.json(m, m.MediaType)}))
		if text := readDirTree(t, mounted(t, s, "k", got[0].Digest))["bin/demo"]; text != "a program" {
			t.Errorf("%s: bin/demo = %q, want the layer's contents", kind, text)
		}
	}
}

func TestImportRejectsInvalidArchives(t *testing.T) {
	t.Parallel()
	good, _ := simple(t, "web:1", hello(t))
	modified := func(change func(*builder, *ocispec.Descriptor)) []byte {
		b := newBuilder(t)
		d := b.image(runtime.GOARCH, gz, nil, hello(t))
		change(b, &d)
		return b.layout(map[string]ocispec.Descriptor{"web:1": d})
	}
	document := func(v any) []byte {
		return modified(func(b *builder, d *ocispec.Descriptor) { *d = b.json(v, ocispec.MediaTypeImageManifest) })
	}
	nameless := newBuilder(t)
	tests := map[string]struct {
		archive []byte
		want    string
	}{
		"empty":             {nil, "not an image archive"},
		"text":              {[]byte(strings.Repeat("this is no tar ", 100)), "not a tar archive"},
		"gzipped text":      {gz(t, []byte(strings.Repeat("this is no tar ", 100))), "not a tar archive"},
		"short text":        {[]byte("hello"), "not a tar archive"},
		"unrelated tar":     {layer(t, file("README", "hi")), "not an image archive"},
		"truncated":         {good[:len(good)/2+100], "corrupt or truncated"},
		"truncated gzip":    {gz(t, good)[:500], "unexpected EOF"},
		"bad gzip checksum": {append(gz(t, good)[:len(gz(t, good))-8], "checksum"...), "decompress: gzip: invalid checksum"},
		"no name": {func() []byte {
			nameless.image(runtime.GOARCH, gz, nil, hello(t))
			return nameless.layout(nil)
		}(), "has no tagged images"},
		"corrupt blob": {modified(func(b *builder, _ *ocispec.Descriptor) {
			for d := range b.blobs {
				b.blobs[d] = append(b.blobs[d], ' ')
			}
		}), "is corrupt"},
		"missing blob": {modified(func(b *builder, d *ocispec.Descriptor) { delete(b.blobs, d.Digest) }), "archive is incomplete"},
		"both an index and a manifest": {
			document(map[string]any{"schemaVersion": 2, "manifests": []any{}, "config": map[string]any{}}),
			"mixes the fields",
		},
		"schema version 1": {document(map[string]any{"schemaVersion": 1}), "schema version must be 2"},
		"unknown layer type": {document(map[string]any{
			"schemaVersion": 2, "config": ocispec.Descriptor{Digest: digest.FromString("c")},
			"layers": []any{ocispec.Descriptor{MediaType: "application/x-sh", Digest: digest.FromString("x")}},
		}), "not a container image layer"},
		"path as digest": {document(map[string]any{
			"schemaVersion": 2,
			"config":        map[string]any{"digest": "sha256:../../../etc/passwd"}, "layers": []any{},
		}), "invalid digest"},
		"too many layers": {document(map[string]any{
			"schemaVersion": 2, "config": ocispec.Descriptor{Digest: digest.FromString("c")},
			"layers": make([]ocispec.Descriptor, 200),
		}), "200 layers"},
		"huge declared size": {document(map[string]any{
			"schemaVersion": 2,
			"config":        ocispec.Descriptor{Digest: digest.FromString("c"), Size: 1 << 50},
		}), "declared size"},
		"huge JSON": {modified(func(b *builder, d *ocispec.Descriptor) {
			*d = b.add([]byte(strings.Repeat(" ", 5<<20)), ocispec.MediaTypeImageManifest)
		}), "5242880 bytes; the limit is 4194304"},
		"docker save without a layer": {layer(t, file("manifest.json", `[{"Config":"c.json","RepoTags":["a:1"],"Layers":["../../etc/shadow"]}]`), file("c.json", "{}")), "archive is missing"},
		"invalid name":                {archiveWithName(t, "../../etc/passwd"), "invalid image reference"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			s := open(t, t.TempDir())
			_, err := s.Import(t.Context(), bytes.NewReader(tt.archive))
			var invalidErr *InvalidError
			if !errors.As(err, &invalidErr) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got error %v, want an InvalidError containing %q", err, tt.want)
			}
			must(t, s.Collect(t.Context()))
			if left := blobFiles(t, s); len(left) > 0 {
				t.Errorf("blobs left by a rejected archive: %v", left)
			}
		})
	}
}

func archiveWithName(t testing.TB, name string) []byte {
	b := newBuilder(t)
	return b.layout(map[string]ocispec.Descriptor{name: b.image(runtime.GOARCH, gz, nil, hello(t))})
}

func TestImportEnforcesLimitsWhileStreaming(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir(), func(o *Options) { o.Limits.ImageBytes = 1 << 20 })
	_, err := s.Import(t.Context(), io.LimitReader(zeros{}, 1<<40))
	var invalidErr *InvalidError
	if !errors.As(err, &invalidErr) {
		t.Errorf("1 TiB of zeros: got %v, want an InvalidError", err)
	}
	bomb := gz(t, layer(t, entry{Name: "blobs/sha256/" + strings.Repeat("0", 64), Typeflag: '0', Size: 2 << 20, PAXRecords: map[string]string{"SKEIN.text": strings.Repeat("\x00", 2<<20)}}))
	if _, err = s.Import(t.Context(), bytes.NewReader(bomb)); !errors.As(err, &invalidErr) || !strings.Contains(err.Error(), "unpacked size exceeds") {
		t.Errorf("compression bomb: got %v, want an InvalidError", err)
	}
	few := open(t, t.TempDir(), func(o *Options) { o.Limits.Entries = 10 })
	if _, err := few.Import(t.Context(), bytes.NewReader(layer(t, make([]entry, 0)...))); err == nil {
		t.Error("an empty archive was accepted")
	}
	var many []entry
	for i := range 11 {
		many = append(many, dir(fmt.Sprint("d", i)))
	}
	if _, err := few.Import(t.Context(), bytes.NewReader(layer(t, many...))); !errors.As(err, &invalidErr) || !strings.Contains(err.Error(), "more than 10 entries") {
		t.Errorf("Import() of 11 entries = %v, want an InvalidError about the limit", err)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func TestImportChecksFreeSpace(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir(), func(o *Options) { o.Limits.KeepFree = 1 << 60 })
	archive, _ := simple(t, "web:1", hello(t))
	_, err := s.Import(t.Context(), bytes.NewReader(archive))
	var full *SpaceError
	if !errors.As(err, &full) {
		t.Errorf("got error %v, want a SpaceError", err)
	}
}
