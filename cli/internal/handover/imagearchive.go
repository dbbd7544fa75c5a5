package handover

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// maxManifest limits the size of an archive's manifest.json, in bytes.
const maxManifest = 4 << 20

// sourceAnnotation, followed by a registry's host, lists the repositories from which containerd has pulled an
// image, or to which it has pushed it.
const sourceAnnotation = "containerd.io/distribution.source."

// errIncomplete means that an archive lacks a part of its image. The containerd store does not download a layer
// that it has already unpacked for another image, and then cannot save it.
var errIncomplete = errors.New("the archive is incomplete")

// A savedImage is an entry of manifest.json.
type savedImage struct {
	Config           string
	RepoTags, Layers []string
}

// nameImage copies the archive of an image that was saved by its ID, and gives the image a name, which a
// push requires. Tagging it in Docker would change what the user's other projects see. It returns the
// repositories in sourceAnnotation, as HOST/PATH without a port, also with errIncomplete.
//
// Every version of Docker writes manifest.json, with the one platform that it runs. The OCI index of newer
// versions may list platforms whose blobs are missing, and is dropped.
func nameImage(to io.Writer, from io.Reader) (sources []string, _ error) {
	in := tar.NewReader(from)
	out := tar.NewWriter(to)
	var list []savedImage
	copied := map[string]bool{}
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}

		switch name := path.Clean(h.Name); name {
		case "index.json":
			sources, err = readSources(in)
		case "manifest.json":
			err = json.NewDecoder(io.LimitReader(in, maxManifest)).Decode(&list)
		default:
			copied[name] = true
			err = copyEntry(out, h, in)
		}
		if err != nil {
			return nil, fmt.Errorf("copy %s: %w", h.Name, err)
		}
	}

	if len(list) > 1 {
		return nil, fmt.Errorf("the archive has %d images instead of one", len(list))
	}
	isMissing := func(name string) bool { return !copied[path.Clean(name)] }
	if len(list) == 0 || isMissing(list[0].Config) || slices.ContainsFunc(list[0].Layers, isMissing) {
		return sources, errIncomplete
	}
	return sources, finishArchive(out, list[0])
}

func readSources(in io.Reader) (sources []string, _ error) {
	var index ocispec.Index
	err := json.NewDecoder(io.LimitReader(in, maxManifest)).Decode(&index)
	for _, m := range index.Manifests {
		for key, value := range m.Annotations {
			host, isSource := strings.CutPrefix(key, sourceAnnotation)
			if !isSource {
				continue
			}
			for repository := range strings.SplitSeq(value, ",") {
				sources = append(sources, host+"/"+repository)
			}
		}
	}
	return sources, err
}

func copyEntry(out *tar.Writer, h *tar.Header, content io.Reader) error {
	if err := out.WriteHeader(h); err != nil {
		return err
	}
	_, err := io.Copy(out, content)
	return err
}

func finishArchive(out *tar.Writer, image savedImage) error {
	image.RepoTags = []string{"image:latest"} // the push replaces it
	if err := writeJSON(out, "manifest.json", []savedImage{image}); err != nil {
		return err
	}
	return out.Close()
}

func writeJSON(out *tar.Writer, name string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return copyEntry(out, &tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}, bytes.NewReader(data))
}

// writeFlatImage writes the archive of an image with one layer. files is that layer, and diffID its digest.
func writeFlatImage(to io.Writer, image dockerengine.Image, files *io.SectionReader, diffID digest.Digest) error {
	config := dockerspec.DockerOCIImage{Config: *image.Config}
	config.Platform = ocispec.Platform{OS: image.Os, Architecture: image.Architecture, Variant: image.Variant}
	config.RootFS = ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{diffID}}
	if created, err := time.Parse(time.RFC3339Nano, image.Created); err == nil {
		config.Created = &created
	}

	out := tar.NewWriter(to)
	saved := savedImage{Config: diffID.Encoded() + ".json", Layers: []string{diffID.Encoded() + "/layer.tar"}}
	if err := copyEntry(out, &tar.Header{Name: saved.Layers[0], Mode: 0o644, Size: files.Size()}, files); err != nil {
		return err
	}
	if err := writeJSON(out, saved.Config, config); err != nil {
		return err
	}
	return finishArchive(out, saved)
}
