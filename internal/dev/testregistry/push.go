package testregistry

import (
	"crypto/rand"
	"fmt"
	"runtime"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// A Form is the type of the document to which a tag points.
type Form int

// The forms. The zero value is the default of "docker buildx".
const (
	OCIIndex Form = iota // with an attestation for each platform
	DockerList
	OCIManifest
	DockerManifest
)

// Forms returns all forms.
func Forms() []Form { return []Form{OCIIndex, DockerList, OCIManifest, DockerManifest} }

func (f Form) String() string {
	return [...]string{"OCI index", "Docker manifest list", "OCI manifest", "Docker manifest"}[f]
}

// Push publishes an image with Docker's media types over plain HTTP. An index or a list has the image
// for this host's platform. Its other entries, and thus its digest, are new at each call.
func Push(reference string, img v1.Image, form Form) error {
	ref, err := name.ParseReference(reference, name.Insecure)
	if err != nil {
		return err
	}

	var root remote.Taggable = img
	switch form {
	case OCIIndex, DockerList:
		root, err = newIndex(img, form)
	case OCIManifest:
		root, err = toOCI(img)
	}
	if err != nil {
		return err
	}
	return remote.Push(ref, root)
}

func newIndex(img v1.Image, form Form) (v1.ImageIndex, error) {
	foreign, err := random.Image(100, 1)
	if err != nil {
		return nil, err
	}
	entries := []mutate.IndexAddendum{newEntry(foreign, "linux", "s390x"), newEntry(img, "linux", runtime.GOARCH)}
	if form == DockerList {
		return mutate.AppendManifests(mutate.IndexMediaType(empty.Index, types.DockerManifestList), entries...), nil
	}

	for i, build := range []v1.Image{foreign, img} {
		converted, err := toOCI(build)
		if err != nil {
			return nil, err
		}
		attestation, err := attest(converted)
		if err != nil {
			return nil, err
		}
		entries[i].Add = converted
		entries = append(entries, attestation)
	}
	return mutate.AppendManifests(empty.Index, entries...), nil
}

func newEntry(img v1.Image, os, architecture string) mutate.IndexAddendum {
	return mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: os, Architecture: architecture}}}
}

// attest returns the index entry for the provenance of an image.
func attest(img v1.Image) (mutate.IndexAddendum, error) {
	subject, err := img.Digest()
	if err != nil {
		return mutate.IndexAddendum{}, err
	}
	statement := fmt.Appendf(nil, `{"subject": [{"digest": {"sha256": %q}}], "predicate": {"invocation": %q}}`, subject.Hex, rand.Text())
	attestation, err := mutate.AppendLayers(emptyOCI(), static.NewLayer(statement, "application/vnd.in-toto+json"))

	entry := newEntry(attestation, "unknown", "unknown")
	entry.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest", "vnd.docker.reference.digest": subject.String()}
	return entry, err
}

func emptyOCI() v1.Image {
	return mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
}

// toOCI returns an image with the same blobs and OCI's media types.
func toOCI(img v1.Image) (v1.Image, error) {
	config, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}
	layers, err := img.Layers()
	if err != nil {
		return nil, err
	}

	ociTypes := map[types.MediaType]types.MediaType{types.DockerLayer: types.OCILayer, types.DockerUncompressedLayer: types.OCIUncompressedLayer}
	var additions []mutate.Addendum
	for _, layer := range layers {
		mediaType, err := layer.MediaType()
		if err != nil {
			return nil, err
		}
		additions = append(additions, mutate.Addendum{Layer: layer, MediaType: ociTypes[mediaType]})
	}

	converted, err := mutate.Append(emptyOCI(), additions...)
	if err != nil {
		return nil, err
	}
	return mutate.ConfigFile(converted, config)
}
