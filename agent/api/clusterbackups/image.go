package clusterbackups

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skein-dev/skein/agent/object"
)

const (
	// blobTimeout is how long a node may take to open a blob or to send its next bytes.
	blobTimeout   = 30 * time.Second
	maxManifest   = 4 << 20
	maxIndexDepth = 3
)

var errNoHolder = errors.New("no reachable node has the image")

// imageLayout lists the blobs of a pushed image.
type imageLayout struct {
	spec  object.ImageSpec
	root  ocispec.Descriptor
	blobs []locatedBlob
}

type locatedBlob struct {
	ocispec.Descriptor
	node string // a node that has the blob
}

// archiveName returns the name under which an image is imported during a restore. Archives cannot
// name an image by digest, so an earlier push named TAG@sha256:HEX becomes TAG-HEX, with HEX
// shortened.
func archiveName(reference string) string {
	tag, hex, earlier := strings.Cut(reference, "@sha256:")
	if !earlier {
		return reference
	}
	return fmt.Sprintf("%s-%.12s", tag, hex)
}

// locateImage finds a node for every blob of an image.
func (s *Server) locateImage(ctx context.Context, spec object.ImageSpec) (*imageLayout, error) {
	root := ocispec.Descriptor{Digest: digest.Digest(spec.Digest), MediaType: spec.MediaType}
	blobs, err := s.locateTree(ctx, spec, root, 0)
	if err != nil {
		return nil, err
	}
	return &imageLayout{spec: spec, root: blobs[0].Descriptor, blobs: blobs}, nil
}

// locateTree returns a manifest or index, followed by all blobs that it refers to.
func (s *Server) locateTree(ctx context.Context, spec object.ImageSpec, d ocispec.Descriptor, depth int) ([]locatedBlob, error) {
	r, node, err := s.findBlob(ctx, d.Digest, "")
	if err != nil {
		return nil, err
	}
	defer r.Close()
	data, err := io.ReadAll(io.LimitReader(r, maxManifest))
	if err != nil {
		return nil, err
	}
	var doc struct {
		Manifests, Layers []ocispec.Descriptor
		Config            *ocispec.Descriptor
	}
	if digest.FromBytes(data) != d.Digest || json.Unmarshal(data, &doc) != nil || depth > maxIndexDepth {
		return nil, fmt.Errorf("manifest %s on node %s is corrupt", d.Digest, node)
	}
	d.Size = int64(len(data))
	out := []locatedBlob{{d, node}}
	if doc.Config != nil {
		for _, part := range append(doc.Layers, *doc.Config) {
			r, holder, err := s.findBlob(ctx, part.Digest, node)
			if err != nil {
				return nil, err
			}
			_ = r.Close()
			out = append(out, locatedBlob{part, holder})
		}
		return out, nil
	}
	for _, m := range doc.Manifests {
		below, err := s.locateTree(ctx, spec, m, depth+1)
		// An index may list platforms and attestations that the cluster never stored.
		if errors.Is(err, errNoHolder) && !slices.Contains(spec.Manifests, m.Digest.String()) {
			continue
		}
		if err != nil {
			return nil, err
		}
		out = append(out, below...)
	}
	if len(out) == 1 {
		return nil, errNoHolder
	}
	return out, nil
}

// findBlob opens a blob on the first node that has it, trying the preferred one first.
func (s *Server) findBlob(ctx context.Context, d digest.Digest, preferred string) (io.ReadCloser, string, error) {
	if err := d.Validate(); err != nil {
		return nil, "", fmt.Errorf("blob %.80q: %w", d, err)
	}
	nodes := append([]string{preferred, s.Cfg.Name}, s.Cfg.ImageManager.NodesWithBlob(d.String())...)
	for name, health := range s.Cfg.Peers.Health() { // NodesWithBlob may lag behind a push
		if health.State == "alive" {
			nodes = append(nodes, name)
		}
	}
	for i, node := range nodes {
		if node == "" || slices.Contains(nodes[:i], node) {
			continue
		}
		if r, err := s.openBlob(ctx, node, d); err == nil {
			return r, node, nil
		}
	}
	return nil, "", errNoHolder
}

func (s *Server) openBlob(ctx context.Context, node string, d digest.Digest) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	r := &blobReader{cancel: cancel, timer: time.AfterFunc(blobTimeout, cancel)}
	defer r.timer.Stop()
	var err error
	if node == s.Cfg.Name {
		r.blob, _, err = s.Cfg.Images.Blob(ctx, d.String(), 0)
	} else {
		r.blob, err = s.Cfg.ImageManager.ReadFrom(ctx, node, d.String())
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return r, nil
}

// blobReader cancels a transfer when one Read takes longer than blobTimeout.
type blobReader struct {
	blob   io.ReadCloser
	cancel context.CancelFunc
	timer  *time.Timer
}

func (r *blobReader) Read(b []byte) (int, error) {
	r.timer.Reset(blobTimeout)
	n, err := r.blob.Read(b)
	if !r.timer.Stop() {
		return n, errors.New("the transfer stalled")
	}
	return n, err
}

func (r *blobReader) Close() error {
	defer r.cancel()
	return r.blob.Close()
}

// writeImage writes an image as a tar of an OCI image layout.
func (s *Server) writeImage(ctx context.Context, w io.Writer, img *imageLayout) error {
	root := img.root
	name := archiveName(img.spec.Reference)
	root.Annotations = map[string]string{ocispec.AnnotationRefName: name, "io.containerd.image.name": name}
	tw := tar.NewWriter(w)
	for _, file := range []struct {
		name string
		doc  any
	}{
		{ocispec.ImageLayoutFile, ocispec.ImageLayout{Version: ocispec.ImageLayoutVersion}},
		{ocispec.ImageIndexFile, ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex, Manifests: []ocispec.Descriptor{root}}},
	} {
		data, err := json.Marshal(file.doc)
		if err == nil {
			err = addBytes(tw, file.name, data)
		}
		if err != nil {
			return err
		}
	}
	if err := s.writeBlobs(ctx, tw, img.blobs); err != nil {
		return err
	}
	return tw.Close()
}

func addFile(tw *tar.Writer, name string, size int64, r io.Reader) error {
	if err := tw.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o644}); err != nil {
		return err
	}
	_, err := io.CopyN(tw, r, size)
	return err
}

func addBytes(tw *tar.Writer, name string, data []byte) error {
	return addFile(tw, name, int64(len(data)), bytes.NewReader(data))
}

func blobPath(d digest.Digest) string { return "blobs/" + d.Algorithm().String() + "/" + d.Encoded() }

// writeBlobs adds each blob to an archive once, and verifies it.
func (s *Server) writeBlobs(ctx context.Context, tw *tar.Writer, blobs []locatedBlob) error {
	written := map[digest.Digest]bool{}
	for _, blob := range blobs {
		if written[blob.Digest] {
			continue
		}
		written[blob.Digest] = true
		r, node, err := s.findBlob(ctx, blob.Digest, blob.node)
		if err != nil {
			return err
		}
		verifier := blob.Digest.Verifier()
		err = addFile(tw, blobPath(blob.Digest), blob.Size, io.TeeReader(r, verifier))
		_ = r.Close()
		if err != nil {
			return fmt.Errorf("copy blob %s from node %s: %w", blob.Digest, node, err)
		}
		if !verifier.Verified() {
			return fmt.Errorf("blob %s on node %s is corrupt", blob.Digest, node)
		}
	}
	return nil
}
