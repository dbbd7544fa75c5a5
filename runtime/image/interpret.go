package image

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// namedImage is a reference that an archive assigns to an image.
type namedImage struct {
	name string // fully qualified
	root digest.Digest
}

// interpret returns the references in an archive. Current versions of docker save write both an OCI
// layout and manifest.json. In that case the OCI layout takes precedence, provided that it names at
// least one image.
func (s *Store) interpret(ctx context.Context, a *tarball) ([]namedImage, error) {
	var named []namedImage
	var err error
	if a.index != nil {
		if named, err = s.fromLayout(a); err != nil {
			return nil, fmt.Errorf("index.json: %w", err)
		}
	}
	if len(named) == 0 && a.manifests != nil {
		if named, err = s.fromDocker(ctx, a); err != nil {
			return nil, fmt.Errorf("manifest.json: %w", err)
		}
	}
	switch {
	case a.index == nil && a.manifests == nil:
		return nil, invalid("not an image archive: it has neither index.json (OCI layout) nor manifest.json (docker save)")
	case len(named) == 0:
		return nil, invalid(`the archive has no tagged images; save them by name, as in "docker save NAME:TAG"`)
	}
	return named, nil
}

func (s *Store) fromLayout(a *tarball) ([]namedImage, error) {
	doc, err := parseDocument(a.index, s.opt.Limits)
	if err != nil {
		return nil, err
	}
	if !doc.isIndex() {
		return nil, invalid("not an image index")
	}
	var named []namedImage
	for _, m := range doc.Manifests {
		ref := m.Annotations[images.AnnotationImageName]
		if tag := m.Annotations[ocispec.AnnotationRefName]; ref == "" && strings.ContainsAny(tag, "/:") {
			ref = tag // usually a bare tag, but some tools write the full reference
		}
		if ref == "" {
			continue
		}
		name, err := tagged(ref)
		if err != nil {
			return nil, err
		}
		named = append(named, namedImage{name: name, root: m.Digest})
	}
	return named, nil
}

// tagged returns the fully qualified form of ref, which must not have a digest.
func tagged(ref string) (string, error) {
	named, err := parse(ref)
	if err != nil {
		return "", err
	}
	if _, pinned := named.(reference.Digested); pinned {
		return "", invalid("%q has a digest; use a name and tag instead", ref)
	}
	return named.String(), nil
}

// savedImage is one entry in the manifest.json of docker save.
type savedImage struct {
	Config   string
	RepoTags []string
	Layers   []string
}

func (s *Store) fromDocker(ctx context.Context, a *tarball) ([]namedImage, error) {
	var list []savedImage
	if err := json.Unmarshal(a.manifests, &list); err != nil {
		return nil, &InvalidError{Err: err}
	}
	if len(list) > s.opt.Limits.Manifests {
		return nil, invalid("archive has %d images; the limit is %d", len(list), s.opt.Limits.Manifests)
	}
	var named []namedImage
	for _, img := range list {
		if len(img.RepoTags) == 0 {
			continue
		}
		root, err := s.writeManifest(ctx, a, img)
		if err != nil {
			return nil, err
		}
		for _, ref := range img.RepoTags {
			name, err := tagged(ref)
			if err != nil {
				return nil, err
			}
			named = append(named, namedImage{name: name, root: root})
		}
	}
	return named, nil
}

// writeManifest generates and stores the manifest that docker save omits. The manifest is
// deterministic, so an image gets the same digest on every node.
func (s *Store) writeManifest(ctx context.Context, a *tarball, img savedImage) (digest.Digest, error) {
	if len(img.Layers) > s.opt.Limits.Layers {
		return "", invalid("image has %d layers; the limit is %d", len(img.Layers), s.opt.Limits.Layers)
	}
	config, err := a.blob(img.Config)
	if err != nil {
		return "", err
	}
	config.MediaType = ocispec.MediaTypeImageConfig
	doc := document{SchemaVersion: 2, MediaType: ocispec.MediaTypeImageManifest, Config: &config}
	for _, name := range img.Layers {
		layer, err := a.blob(name)
		if err != nil {
			return "", err
		}
		if layer.MediaType, err = s.layerType(ctx, layer); err != nil {
			return "", err
		}
		doc.Layers = append(doc.Layers, layer)
	}
	data, err := json.Marshal(doc)
	if err != nil {
		return "", err
	}
	return s.writeJSON(ctx, data)
}

// blob looks up a path in the archive, following at most one link.
func (a *tarball) blob(name string) (ocispec.Descriptor, error) {
	name = path.Clean(name)
	d, ok := a.blobs[name]
	if !ok {
		d, ok = a.blobs[a.links[name]]
	}
	if !ok {
		return d, invalid("archive is missing %.200q", name)
	}
	return d, nil
}

func (s *Store) layerType(ctx context.Context, d ocispec.Descriptor) (string, error) {
	blob, size, err := s.OpenBlob(ctx, d.Digest.String())
	if err != nil {
		return "", err
	}
	defer blob.Close()
	head := make([]byte, min(size, magicBytes))
	if _, err := blob.ReadAt(head, 0); err != nil && int64(len(head)) < size {
		return "", fmt.Errorf("read layer %s: %w", d.Digest, err)
	}
	return detect(head).mediaType(), nil
}
