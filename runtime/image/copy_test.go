//go:build kernel

package image

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func onlyImage(t *testing.T, s *Store) Image {
	t.Helper()
	list, err := s.List(t.Context())
	if err != nil || len(list) != 1 {
		t.Fatalf("List() = %v, %v; want one image", list, err)
	}
	return list[0]
}

func TestCopyStoresEveryPushedPlatform(t *testing.T) {
	t.Parallel()
	b := newBuilder(t)
	index := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex}
	index.SchemaVersion = 2
	for _, arch := range []string{runtime.GOARCH, "s390x", "riscv64"} {
		m := b.image(arch, gz, nil, layer(t, file("arch", arch)))
		m.Platform = &ocispec.Platform{OS: "linux", Architecture: arch}
		index.Manifests = append(index.Manifests, m)
	}
	delete(b.blobs, index.Manifests[2].Digest) // docker save omits platforms that it has not pulled
	want := []string{index.Manifests[0].Digest.String(), index.Manifests[1].Digest.String()}
	slices.Sort(want)

	source, target := open(t, t.TempDir()), open(t, t.TempDir())
	img := load(t, source, b.layout(map[string]ocispec.Descriptor{"multi:1": b.json(index, ocispec.MediaTypeImageIndex)}))[0]
	if diff := cmp.Diff(want, img.Manifests); diff != "" {
		t.Errorf("imported manifests (-want +got):\n%s", diff)
	}
	must(t, source.Collect(t.Context()))

	must(t, target.Fetch(t.Context(), "multi:1", img.Descriptor, &peer{store: source}, nil))
	if got := onlyImage(t, target).Manifests; got != nil {
		t.Errorf("manifests after Fetch = %v, want none", got)
	}
	must(t, target.Copy(t.Context(), "multi:1", img.Descriptor, img.Manifests, &peer{store: source}))
	must(t, target.Collect(t.Context()))
	if diff := cmp.Diff(want, onlyImage(t, target).Manifests); diff != "" {
		t.Errorf("manifests after Copy (-want +got):\n%s", diff)
	}
	names := func(s *Store) (out []string) {
		for _, path := range blobFiles(t, s) {
			out = append(out, filepath.Base(path))
		}
		return out
	}
	if diff := cmp.Diff(names(source), names(target)); diff != "" {
		t.Errorf("blobs (-source +target):\n%s", diff)
	}
}

func TestLostBlobsAreDetectedAndReplaced(t *testing.T) {
	t.Parallel()
	path := func(s *Store, d string) string { return filepath.Join(s.blobDir(), digest.Digest(d).Encoded()) }
	for name, lose := range map[string]func(*Store, Imported) error{
		"layer deleted":     func(s *Store, img Imported) error { return os.Remove(path(s, img.Parts[1].Digest)) },
		"layer truncated":   func(s *Store, img Imported) error { return os.Truncate(path(s, img.Parts[1].Digest), 3) },
		"manifest deleted":  func(s *Store, img Imported) error { return os.Remove(path(s, img.Digest)) },
		"directory deleted": func(s *Store, _ Imported) error { return os.RemoveAll(s.blobDir()) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			archive, _ := simple(t, "app:1", hello(t))
			source, s := open(t, t.TempDir()), open(t, t.TempDir())
			img := load(t, source, archive)[0]
			load(t, s, archive)
			for how, repair := range map[string]func(){
				"Copy":   func() { must(t, s.Copy(t.Context(), "app:1", img.Descriptor, nil, &peer{store: source})) },
				"Import": func() { load(t, s, archive) },
			} {
				must(t, lose(s, img))
				s.blobStates.reset() // as a restart does; truncation leaves the directory unchanged
				if !onlyImage(t, s).Incomplete {
					t.Fatal("the damaged image is listed as complete")
				}
				repair()
				must(t, s.Collect(t.Context()))
				if onlyImage(t, s).Incomplete {
					t.Fatalf("%s did not repair the image", how)
				}
			}
			if got := readDirTree(t, mounted(t, s, "k", img.Digest))["bin/demo"]; got != "a program" {
				t.Errorf("bin/demo = %q after the repair, want the original contents", got)
			}
		})
	}
}
