package clusterbackups

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"

	"connectrpc.com/connect/v2"
	"github.com/opencontainers/go-digest"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// imageChunk is the payload size of one message of ExportImage, in bytes.
const imageChunk = 256 << 10

// ExportImage streams one architecture of an image. The error has the code NotFound if no reachable
// node has its layers.
func (h *handler) ExportImage(ctx context.Context, req *skeinv1.ExportImageRequest, stream skeinv1connect.ClusterBackupServiceExportImageServerStream) error {
	if err := podspec.ValidImage(req.GetReference()); err != nil {
		return backend.BadRequest("%.200q: %v", req.GetReference(), err)
	}
	if err := digest.Digest(req.GetDigest()).Validate(); err != nil {
		return backend.BadRequest("%.80q: %v", req.GetDigest(), err)
	}

	rows := h.Cfg.Consensus.Store()
	stored := object.ResolveImage(rows, req.GetNamespace(), req.GetReference(), req.GetDigest())
	layout, err := h.locateVariant(ctx, stored, req)
	if err != nil {
		return err
	}

	layers, config := layout.blobs[1:len(layout.blobs)-1], layout.blobs[len(layout.blobs)-1]
	about := &skeinv1.ExportedImage{
		Id: config.Digest.String(), StoredAs: stored, Pushed: object.IsPushedImage(rows, req.GetNamespace(), req.GetReference(), req.GetDigest()),
	}
	for _, layer := range layers {
		about.Size += layer.Size
	}
	if err := stream.Send(&skeinv1.ExportImageResponse{Image: about}); err != nil || req.GetTag() == "" {
		return err
	}

	w := bufio.NewWriterSize(imageSender{stream}, imageChunk)
	if err := h.writeDockerArchive(ctx, w, req.GetTag(), config, layers); err != nil {
		return err
	}
	return w.Flush()
}

// locateVariant returns the manifest of the requested architecture, its layers and its configuration.
func (s *Server) locateVariant(ctx context.Context, stored string, req *skeinv1.ExportImageRequest) (*imageLayout, error) {
	missing := backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "", "no reachable node has image %s (%.19s) for %s",
		req.GetReference(), req.GetDigest(), req.GetArchitecture())

	// Without this check, Variants would ask a registry.
	root, _, err := s.findBlob(ctx, digest.Digest(req.GetDigest()), "")
	if err != nil {
		return nil, missing
	}
	_ = root.Close()

	variants, err := s.Cfg.ImageManager.Variants(ctx, autoupdate.Query{Reference: stored, Architectures: []string{req.GetArchitecture()}}, req.GetDigest())
	manifest := variants[req.GetArchitecture()].Manifest
	if err != nil || manifest == "" {
		return nil, missing
	}

	layout, err := s.locateImage(ctx, object.ImageSpec{Reference: stored, Digest: manifest})
	if errors.Is(err, errNoHolder) {
		return nil, missing
	}
	return layout, err
}

// writeDockerArchive writes the format of "docker save" before Docker 25, which every version can load.
// The list comes last, so Docker rejects an incomplete archive.
func (s *Server) writeDockerArchive(ctx context.Context, w io.Writer, tag string, config locatedBlob, layers []locatedBlob) error {
	var entry struct {
		Config           string
		RepoTags, Layers []string
	}
	entry.Config = blobPath(config.Digest)
	entry.RepoTags = []string{tag}
	for _, layer := range layers {
		entry.Layers = append(entry.Layers, blobPath(layer.Digest))
	}
	list, err := json.Marshal([]any{entry})
	if err != nil {
		return err
	}

	tw := tar.NewWriter(w)
	if err := s.writeBlobs(ctx, tw, append([]locatedBlob{config}, layers...)); err != nil {
		return err
	}
	if err := addBytes(tw, "manifest.json", list); err != nil {
		return err
	}
	return tw.Close()
}

type imageSender struct {
	stream skeinv1connect.ClusterBackupServiceExportImageServerStream
}

func (s imageSender) Write(b []byte) (int, error) {
	if err := s.stream.Send(&skeinv1.ExportImageResponse{Chunk: b}); err != nil {
		return 0, err
	}
	return len(b), nil
}
