package image

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// tree is an image for one platform: a manifest, the indexes that lead to it, and its blobs.
type tree struct {
	root     ocispec.Descriptor   // target of the reference: the manifest or its top index
	indexes  []ocispec.Descriptor // from the root down; empty if there is no index
	manifest ocispec.Descriptor
	config   *configuration
	parts    []ocispec.Descriptor // the configuration, then the layers, lowest first
}

// size returns the stored size in bytes of the manifest, configuration and layers.
func (t *tree) size() int64 {
	n := t.manifest.Size
	for _, p := range t.parts {
		n += p.Size
	}
	return n
}

// descriptors returns the configuration and layers.
func (t *tree) descriptors() []Descriptor {
	out := make([]Descriptor, 0, len(t.parts))
	for _, p := range t.parts {
		out = append(out, toDescriptor(p))
	}
	return out
}

func (t *tree) layers() []ocispec.Descriptor { return t.parts[1:] }

// maxDepth limits the nesting of indexes.
const maxDepth = 3

// reader returns the contents of a blob of at most Limits.JSONBytes. It uses only the digest and,
// if known, the media type of d.
type reader func(ctx context.Context, d ocispec.Descriptor) ([]byte, error)

// walk finds the image for this node's platform below root. It does not read layers.
func (s *Store) walk(ctx context.Context, root ocispec.Descriptor, read reader) (*tree, error) {
	t, err := s.descend(ctx, thisPlatform, candidate{Descriptor: root}, nil, read)
	if err != nil {
		return nil, err
	}
	t.root = t.manifest
	if len(t.indexes) > 0 {
		t.root = t.indexes[0]
	}
	return t, nil
}

var errPlatform = errors.New("no image for " + platforms.Format(platforms.DefaultSpec()))

// descend looks for the image below one manifest or index. It trusts the platform that the index
// declares. The platform in an image's configuration is unreliable, so a manifest that has no
// alternatives is always accepted.
func (s *Store) descend(ctx context.Context, platform platforms.MatchComparer, from candidate, indexes []ocispec.Descriptor, read reader) (*tree, error) {
	desc := from.Descriptor
	if !images.IsIndexType(desc.MediaType) && !images.IsManifestType(desc.MediaType) {
		desc.MediaType = ocispec.MediaTypeImageManifest // whatever its declared type, request it as a manifest
	}
	data, err := read(ctx, desc)
	if err != nil {
		return nil, fmt.Errorf("manifest %s: %w", desc.Digest, err)
	}
	doc, err := parseDocument(data, s.opt.Limits)
	if err != nil {
		return nil, fmt.Errorf("manifest %s: %w", desc.Digest, err)
	}
	desc = ocispec.Descriptor{Digest: desc.Digest, Size: int64(len(data)), MediaType: doc.mediaType()}
	if !doc.isIndex() {
		t, err := s.leaf(ctx, desc, doc, indexes, read)
		if err == nil && from.platformUnknown && t.config.foreignTo(platform) {
			return nil, &InvalidError{Err: errPlatform}
		}
		return t, err
	}
	if len(indexes) == maxDepth {
		return nil, invalid("image indexes are nested too deeply")
	}
	indexes = append(indexes, desc)
	var firstErr error
	for _, m := range doc.candidates(platform) {
		t, err := s.descend(ctx, platform, m, indexes, read)
		if invalidErr := (*InvalidError)(nil); !errors.As(err, &invalidErr) {
			return t, err
		}
		// An index may also list signatures and similar artifacts, as images without a platform.
		if firstErr == nil || errors.Is(firstErr, errPlatform) {
			firstErr = err
		}
	}
	if firstErr != nil {
		return nil, firstErr
	}
	return nil, &InvalidError{Err: errPlatform}
}

func (s *Store) leaf(ctx context.Context, desc ocispec.Descriptor, doc *document, indexes []ocispec.Descriptor, read reader) (*tree, error) {
	data, err := read(ctx, *doc.Config)
	if err != nil {
		return nil, fmt.Errorf("configuration %s: %w", doc.Config.Digest, err)
	}
	cfg, err := parseConfiguration(data)
	if err != nil {
		return nil, fmt.Errorf("configuration %s: %w", doc.Config.Digest, err)
	}
	if len(cfg.diffs) != len(doc.Layers) {
		return nil, invalid("configuration %s lists %d layers, but the manifest lists %d", doc.Config.Digest, len(cfg.diffs), len(doc.Layers))
	}
	t := &tree{indexes: indexes, manifest: desc, config: cfg}
	for _, p := range append([]ocispec.Descriptor{*doc.Config}, doc.Layers...) {
		// Drop annotations and URLs, which are untrusted and unused.
		t.parts = append(t.parts, ocispec.Descriptor{Digest: p.Digest, Size: p.Size, MediaType: p.MediaType})
	}
	t.parts[0].Size = int64(len(data))
	return t, nil
}

// readLocal reads a small blob from the store.
func (s *Store) readLocal(ctx context.Context, desc ocispec.Descriptor) ([]byte, error) {
	d := desc.Digest
	info, err := s.content.Info(ctx, d)
	if errdefs.IsNotFound(err) {
		return nil, fmt.Errorf("blob %s: %w", d, ErrNotFound)
	}
	if err != nil {
		return nil, err
	}
	if info.Size > s.opt.Limits.JSONBytes {
		return nil, invalid("%s has %d bytes; the limit is %d", d, info.Size, s.opt.Limits.JSONBytes)
	}
	data, err := content.ReadBlob(ctx, s.content, ocispec.Descriptor{Digest: d, Size: info.Size})
	if err != nil {
		return nil, fmt.Errorf("read blob %s: %w", d, err)
	}
	return data, nil
}

// firstMissingLayer returns the first layer that is not in the store, if any.
func (s *Store) firstMissingLayer(ctx context.Context, t *tree) (digest.Digest, error) {
	for _, l := range t.layers() {
		info, err := s.content.Info(ctx, l.Digest)
		switch {
		case errdefs.IsNotFound(err):
			return l.Digest, nil
		case err != nil:
			return "", err
		case info.Size != l.Size:
			return "", invalid("layer %s has %d bytes, but the manifest specifies %d", l.Digest, info.Size, l.Size)
		}
	}
	return "", nil
}

// retain labels the blobs of a tree so that they are not garbage collected before the tree's root.
func (s *Store) retain(ctx context.Context, t *tree) error {
	chain := append(t.indexes[:len(t.indexes):len(t.indexes)], t.manifest)
	for i, d := range chain[:len(chain)-1] {
		if err := s.addRefs(ctx, d.Digest, chain[i+1:i+2], "m."); err != nil {
			return err
		}
	}
	return s.addRefs(ctx, t.manifest.Digest, t.parts, "p.")
}

// addRefs records for garbage collection that one blob references others.
func (s *Store) addRefs(ctx context.Context, from digest.Digest, to []ocispec.Descriptor, kind string) error {
	info := content.Info{Digest: from, Labels: map[string]string{}}
	var fields []string
	for i, d := range to {
		name := labelRefContent + kind + strconv.Itoa(i)
		if kind == "m." { // keyed by digest: more platforms may be added later
			name = labelRefContent + kind + d.Digest.Encoded()
		}
		info.Labels[name] = d.Digest.String()
		fields = append(fields, "labels."+name)
	}
	if len(fields) == 0 {
		return nil
	}
	if _, err := s.content.Update(ctx, info, fields...); err != nil {
		return fmt.Errorf("record references of %s: %w", from, err)
	}
	return nil
}

// Labels that containerd's garbage collector follows.
const (
	labelRoot        = "containerd.io/gc.root"
	labelRefContent  = "containerd.io/gc.ref.content."
	labelRefSnapshot = "containerd.io/gc.ref.snapshot." + snapshotter
)
