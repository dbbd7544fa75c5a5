package images

import (
	"context"
	"errors"
	"fmt"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// blobChunk is the maximum amount of blob data in one message, in bytes.
const blobChunk = 256 << 10

// Blob streams an image blob to another node.
func (s *Server) Blob(ctx context.Context, req *skeinv1.BlobRequest, stream skeinv1connect.PeerServiceBlobServerStream) error {
	r, size, err := s.Cfg.Images.Blob(ctx, req.GetDigest(), req.GetOffset())
	if err != nil {
		return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "", "blob %s: %v", req.GetDigest(), err)
	}
	defer r.Close()
	if err := stream.Send(&skeinv1.BlobResponse{Size: size}); err != nil {
		return err
	}
	buf := make([]byte, blobChunk)
	for {
		n, err := r.Read(buf)
		if n > 0 {
			if err := stream.Send(&skeinv1.BlobResponse{Chunk: buf[:n]}); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read blob %s: %w", req.GetDigest(), err)
		}
	}
}

// maxFailed limits the number of failed nodes that a FindBlob request may list.
const maxFailed = 1000

// FindBlob tells the calling node where to get a blob. This node coordinates the downloads of that
// blob.
func (s *Server) FindBlob(ctx context.Context, req *skeinv1.FindBlobRequest) (*skeinv1.FindBlobResponse, error) {
	if len(req.GetDigest()) > 128 || len(req.GetFailed()) > maxFailed {
		return nil, backend.BadRequest("blob lookup request is too large")
	}
	return s.Cfg.Images.Find(identity.PeerName(ctx), req), nil
}
