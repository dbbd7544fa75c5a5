package image

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// platformTrees returns a tree for each image below root, whatever its platform. It skips manifests
// for which read returns ErrNotFound, and manifests that are not images, such as signatures.
func (s *Store) platformTrees(ctx context.Context, root digest.Digest, read reader) ([]*tree, error) {
	var trees []*tree
	seen := map[digest.Digest]bool{}
	var visit func(d digest.Digest, indexes []ocispec.Descriptor) error
	visit = func(d digest.Digest, indexes []ocispec.Descriptor) error {
		if seen[d] || len(indexes) > maxDepth {
			return nil
		}
		seen[d] = true
		data, err := read(ctx, ocispec.Descriptor{Digest: d, MediaType: ocispec.MediaTypeImageManifest})
		if err != nil {
			return err
		}
		doc, err := parseDocument(data, s.opt.Limits)
		if err != nil {
			return err
		}
		desc := ocispec.Descriptor{Digest: d, Size: int64(len(data)), MediaType: doc.mediaType()}
		if !doc.isIndex() {
			t, err := s.leaf(ctx, desc, doc, indexes, read)
			if err == nil {
				trees = append(trees, t)
			}
			return err
		}
		for _, m := range doc.Manifests {
			var notImage *InvalidError
			err := visit(m.Digest, append(slices.Clip(indexes), desc))
			if err != nil && !errors.Is(err, ErrNotFound) && !errors.As(err, &notImage) {
				return err
			}
		}
		return nil
	}
	err := visit(root, nil)
	return trees, err
}

// storedPlatforms returns the trees below root whose blobs are all stored.
func (s *Store) storedPlatforms(ctx context.Context, root digest.Digest) ([]*tree, error) {
	trees, err := s.platformTrees(ctx, root, s.readStored)
	return slices.DeleteFunc(trees, func(t *tree) bool { return !s.allStored(ctx, t) }), err
}

// keepPlatforms protects every stored platform below root from garbage collection, and returns
// their manifests.
func (s *Store) keepPlatforms(ctx context.Context, root digest.Digest) ([]string, error) {
	trees, err := s.storedPlatforms(ctx, root)
	if err != nil {
		return nil, err
	}
	for _, t := range trees {
		if err := s.retain(ctx, t); err != nil {
			return nil, err
		}
	}
	return manifestDigests(trees), nil
}

// manifestDigests returns the sorted digests of the manifests and nested indexes of an image with
// several platforms. It returns nil for an image with one platform.
func manifestDigests(trees []*tree) []string {
	if len(trees) < 2 {
		return nil
	}
	var out []string
	for _, t := range trees {
		out = append(out, t.manifest.Digest.String())
		for _, index := range t.indexes[1:] {
			out = append(out, index.Digest.String())
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// Copy stores a redundant copy of an image. Unlike Fetch, it unpacks nothing, and it also fetches
// the other platforms listed in manifests (see Imported.Manifests). The image must support this
// node's platform.
func (s *Store) Copy(ctx context.Context, ref string, desc Descriptor, manifests []string, from Fetcher) error {
	named, err := parse(ref)
	if err != nil {
		return err
	}
	root, err := parseDigest(desc.Digest)
	if err != nil {
		return err
	}
	unleased := s.context(ctx)
	ctx, release, err := s.lease(unleased)
	if err != nil {
		return err
	}
	defer release()
	fetch := func(ctx context.Context, d ocispec.Descriptor) ([]byte, error) { return s.fetchSmall(ctx, d, from) }
	own, err := s.walk(ctx, ocispec.Descriptor{Digest: root, MediaType: desc.MediaType}, fetch)
	if err != nil {
		return err
	}
	trees := []*tree{own}
	for _, m := range manifests {
		d, err := parseDigest(m)
		if err != nil {
			return err
		}
		data, err := fetch(ctx, ocispec.Descriptor{Digest: d})
		if err != nil {
			return fmt.Errorf("manifest %s: %w", d, err)
		}
		doc, err := parseDocument(data, s.opt.Limits)
		if err != nil {
			return fmt.Errorf("manifest %s: %w", d, err)
		}
		if doc.isIndex() {
			continue // the manifests of a nested index are in the list, too
		}
		t, err := s.leaf(ctx, ocispec.Descriptor{Digest: d}, doc, nil, fetch)
		if err != nil {
			return err
		}
		trees = append(trees, t)
	}
	for _, t := range trees {
		for _, layer := range t.layers() {
			if err := s.fetchLayer(unleased, ctx, layer, from, nil); err != nil {
				return fmt.Errorf("layer %s: %w", layer.Digest, err)
			}
		}
	}
	if _, err := s.keepPlatforms(ctx, root); err != nil {
		return err
	}
	return s.record(ctx, named.String(), own)
}
