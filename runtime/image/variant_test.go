//go:build kernel

package image

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// builtBlobs is a Fetcher for the blobs of a builder.
type builtBlobs struct{ *builder }

func (b builtBlobs) Blob(_ context.Context, d Descriptor, offset int64) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(b.blobs[digest.Digest(d.Digest)][offset:])), nil
}

func TestVariant(t *testing.T) {
	t.Parallel()
	b := newBuilder(t)
	addLabel := func(c *ocispec.Image) {
		c.Config.Labels = map[string]string{ocispec.AnnotationVersion: "<script>\x1b[2J"}
	}
	index := ocispec.Index{MediaType: ocispec.MediaTypeImageIndex}
	index.SchemaVersion = 2
	manifests := map[string]string{}
	for _, architecture := range []string{"386", "arm64"} {
		m := b.image(architecture, gz, addLabel, hello(t))
		m.Platform = &ocispec.Platform{OS: "linux", Architecture: architecture}
		index.Manifests = append(index.Manifests, m)
		manifests[architecture] = m.Digest.String()
	}
	root := Descriptor{Digest: b.json(index, ocispec.MediaTypeImageIndex).Digest.String()}

	s := open(t, t.TempDir())
	for node, want := range map[string]string{"arm64": "arm64", "amd64": "386", "riscv64": ""} {
		got, err := s.Variant(t.Context(), root, node, builtBlobs{b})
		if err != nil || got.Architecture != want || got.Manifest != manifests[want] {
			t.Errorf("Variant(%s) = %+v, %v; want the image for %q", node, got, err, want)
		}
		if strings.Contains(fmt.Sprint(got), "script") {
			t.Errorf("Variant(%s) contains a label: %+v", node, got)
		}
	}
}

func TestVariantHasVersionAndDate(t *testing.T) {
	t.Parallel()
	b := newBuilder(t)
	created := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	describe := func(c *ocispec.Image) {
		c.Created = &created
		c.Config.Labels = map[string]string{ocispec.AnnotationVersion: "v1.2.3-r0"}
	}
	root := Descriptor{Digest: b.image("amd64", gz, describe, hello(t)).Digest.String()}

	got, err := open(t, t.TempDir()).Variant(t.Context(), root, "amd64", builtBlobs{b})
	if err != nil || got.Version != "v1.2.3-r0" || !got.Created.Equal(created) {
		t.Errorf("Variant() = %+v, %v", got, err)
	}
}
