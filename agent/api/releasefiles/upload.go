package releasefiles

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"maps"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/volume/fileversions"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// clientHandler implements ReleaseFileService.
type clientHandler struct {
	*Server
	rpc.UnimplementedReleaseFileServiceHandler
}

// UploadFiles stores versions on this node and on a second one.
func (h *clientHandler) UploadFiles(ctx context.Context, stream rpc.ReleaseFileServiceUploadFilesServerStream) (*skeinv1.UploadFilesResponse, error) {
	first, err := stream.Receive()
	if err != nil {
		return nil, err
	}
	start := first.GetStart()
	if start.GetClaim() == "" {
		return nil, backend.BadRequest("no claim specified")
	}
	if err := fileindex.Validate(start.GetIndex()); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}

	namespace := backend.NamespaceOrDefault(start.GetNamespace())
	uid, err := h.namespaceUID(namespace)
	if err != nil {
		return nil, err
	}
	chunks := &backend.Chunks[*skeinv1.UploadFilesRequest]{Stream: stream, Pending: first.GetChunk()}
	ids, err := h.receive(uid, start, tar.NewReader(chunks))
	if err != nil {
		return nil, err
	}

	t, _ := h.locate(namespace, start.GetClaim()) // without the volume's node, any other takes the copy
	inv, err := h.takeInventory(ctx, uid, t.node)
	if err != nil {
		return nil, err
	}
	inv.tryReplicate(ctx, ids)
	return &skeinv1.UploadFilesResponse{}, ctx.Err()
}

// receive stores the files of an upload on this node, and returns their IDs.
func (h *clientHandler) receive(namespace string, start *skeinv1.UploadFilesStart, archive *tar.Reader) (ids []string, _ error) {
	expected := maps.Clone(start.GetIndex())
	isLimited := len(expected) > 1
	room := int64(fileindex.MaxContent)

	for len(expected) > 0 {
		header, err := archive.Next()
		switch {
		case err != nil:
			return nil, backend.BadRequest("the upload is incomplete: %v", err)
		case expected[header.Name] == "" || header.Typeflag != tar.TypeReg:
			return nil, backend.BadRequest("the upload has the unexpected entry %.200q", header.Name)
		case isLimited && header.Size > room:
			return nil, backend.BadRequest("the files of a directory may not exceed %d MiB", fileindex.MaxContent>>20)
		}

		v := fileversions.Version{
			ID: fileversions.ID(start.GetClaim(), header.Name, expected[header.Name]), Size: header.Size,
			Stored: h.Cfg.Now(), Attributes: fileversions.AttributesOf(header, start.GetSetOwner()),
		}
		if err := h.local.versions.Put(namespace, v, archive); err != nil {
			return nil, h.uploadError(header.Name, err)
		}

		ids = append(ids, v.ID)
		room -= header.Size
		delete(expected, header.Name)
	}
	return ids, nil
}

func (h *clientHandler) uploadError(name string, err error) error {
	switch {
	case errors.Is(err, fileversions.ErrChecksum):
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "try again", "%s changed while it was being uploaded", name)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return backend.BadRequest("the upload is incomplete: it ends within %s", name)
	}
	return h.local.wrap(err)
}

// WriteFiles writes uploaded files into a claim outside a release.
func (h *clientHandler) WriteFiles(ctx context.Context, req *skeinv1.WriteFilesRequest) (*skeinv1.WriteFilesResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}

	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	claim := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: req.GetClaim()}
	if err := h.Store.CheckOperation(claim); err != nil {
		return nil, err
	}

	result, err := h.Write(ctx, release.FileWrite{Namespace: namespace, Claim: req.GetClaim(), From: req.GetFrom(), To: req.GetTo()})
	return &skeinv1.WriteFilesResponse{Written: int32(result.Written), Conflict: result.Conflict}, err
}

// CheckFiles predicts the result of a write.
func (h *clientHandler) CheckFiles(ctx context.Context, req *skeinv1.CheckFilesRequest) (*skeinv1.CheckFilesResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}

	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	checked, err := h.check(ctx, release.FileWrite{Namespace: namespace, Claim: req.GetClaim(), From: req.GetFrom(), To: req.GetTo()})
	return &skeinv1.CheckFilesResponse{Pending: checked.GetPaths(), Conflict: checked.GetConflict()}, err
}
