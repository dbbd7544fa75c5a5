package image

import (
	"encoding/json"
	"slices"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// document is an index or a manifest. The type is known only after parsing.
type document struct {
	SchemaVersion int                  `json:"schemaVersion"`
	MediaType     string               `json:"mediaType,omitempty"`
	Manifests     []ocispec.Descriptor `json:"manifests,omitempty"`
	Config        *ocispec.Descriptor  `json:"config,omitempty"`
	Layers        []ocispec.Descriptor `json:"layers,omitempty"`
}

func (d *document) isIndex() bool { return d.Config == nil }

// mediaType returns the document's own media type, regardless of the descriptor that referenced it.
func (d *document) mediaType() string {
	switch {
	case d.MediaType != "":
		return d.MediaType
	case d.isIndex():
		return ocispec.MediaTypeImageIndex
	}
	return ocispec.MediaTypeImageManifest
}

// parseDocument parses an index or a manifest and validates it as far as possible without reading
// other blobs. It rejects a document that has the fields of both types, so that two programs cannot
// interpret the same bytes as different images.
func parseDocument(data []byte, l Limits) (*document, error) {
	d := new(document)
	if err := json.Unmarshal(data, d); err != nil {
		return nil, invalid("invalid image manifest: %w", err)
	}
	switch {
	case d.SchemaVersion != 2:
		return nil, invalid("unsupported image manifest: schema version must be 2")
	case d.Config != nil && d.Manifests != nil, d.Config == nil && d.Layers != nil:
		return nil, invalid("document mixes the fields of an index and a manifest")
	case d.isIndex() && d.MediaType != "" && !images.IsIndexType(d.MediaType),
		!d.isIndex() && d.MediaType != "" && !images.IsManifestType(d.MediaType):
		return nil, invalid("manifest does not match its media type %q", d.MediaType)
	case len(d.Manifests) > l.Manifests:
		return nil, invalid("index has %d manifests; the limit is %d", len(d.Manifests), l.Manifests)
	case len(d.Layers) > l.Layers:
		return nil, invalid("image has %d layers; the limit is %d", len(d.Layers), l.Layers)
	}
	parts := slices.Concat(d.Manifests, d.Layers)
	if d.Config != nil {
		parts = append(parts, *d.Config)
	}
	var sum int64
	for _, p := range parts {
		if _, err := parseDigest(p.Digest.String()); err != nil {
			return nil, err
		}
		if p.Size < 0 || p.Size > l.ImageBytes {
			return nil, invalid("%s has a declared size of %d bytes; the limit is %d", p.Digest, p.Size, l.ImageBytes)
		}
		sum += p.Size
	}
	if sum > l.ImageBytes {
		return nil, invalid("image has %d bytes; the limit is %d", sum, l.ImageBytes)
	}
	return d, d.checkLayers()
}

func (d *document) checkLayers() error {
	if d.isIndex() {
		return nil
	}
	for _, layer := range d.Layers {
		if !layerTypes[layer.MediaType] {
			return invalid("layer %s has media type %q, which is not a container image layer", layer.Digest, layer.MediaType)
		}
	}
	return nil
}

// layerTypes is the set of media types of filesystem layers. Compression is detected from the
// content, not from the type. Non-distributable layers are pulled from the registry like any other,
// since the publisher chose to push them there.
var layerTypes = map[string]bool{
	ocispec.MediaTypeImageLayer:                     true,
	ocispec.MediaTypeImageLayerGzip:                 true,
	ocispec.MediaTypeImageLayerZstd:                 true,
	ocispec.MediaTypeImageLayerNonDistributable:     true, //nolint:staticcheck // deprecated but still in use
	ocispec.MediaTypeImageLayerNonDistributableGzip: true, //nolint:staticcheck // deprecated but still in use
	ocispec.MediaTypeImageLayerNonDistributableZstd: true, //nolint:staticcheck // deprecated but still in use
	images.MediaTypeDockerSchema2Layer:              true,
	images.MediaTypeDockerSchema2LayerGzip:          true,
	images.MediaTypeDockerSchema2LayerZstd:          true,
	images.MediaTypeDockerSchema2LayerForeign:       true,
	images.MediaTypeDockerSchema2LayerForeignGzip:   true,
}

// thisPlatform matches the platforms that this node can run.
var thisPlatform = platforms.Only(platforms.DefaultSpec())

// candidate is a manifest in an index that this node may be able to run.
type candidate struct {
	ocispec.Descriptor
	platformUnknown bool // the index lists several manifests and gives no platform for this one
}

// candidates returns the manifests of an index that a platform may be able to run, best first.
// Manifests without a platform come last; their platform must be read from their configuration.
func (d *document) candidates(platform platforms.MatchComparer) []candidate {
	var matching, unspecified []candidate
	for _, m := range d.Manifests {
		switch {
		case m.Platform == nil:
			unspecified = append(unspecified, candidate{m, len(d.Manifests) > 1})
		case platform.Match(*m.Platform):
			matching = append(matching, candidate{m, false})
		}
	}
	slices.SortStableFunc(matching, func(a, b candidate) int {
		switch {
		case platform.Less(*a.Platform, *b.Platform):
			return -1
		case platform.Less(*b.Platform, *a.Platform):
			return 1
		}
		return 0
	})
	return append(matching, unspecified...)
}
