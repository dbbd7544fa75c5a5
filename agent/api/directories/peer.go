package directories

import (
	"bufio"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// RegisterPeer registers the service for other agents.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterDirectorySnapshotPeerServiceHandler(server, &peerHandler{Server: s})
}

type peerHandler struct {
	*Server
	skeinv1connect.UnimplementedDirectorySnapshotPeerServiceHandler
}

// A notFoundError is an fs.ErrNotExist that another node has reported.
type notFoundError string

func (e notFoundError) Error() string { return string(e) }

func (notFoundError) Unwrap() error { return fs.ErrNotExist }

// forCaller keeps the text of an error of the local node. err may be nil.
func forCaller(err error) error {
	if err == nil {
		return nil
	}

	code := connect.CodeFailedPrecondition
	if errors.Is(err, fs.ErrNotExist) {
		code = connect.CodeNotFound
	}
	return backend.Errorf(code, backend.ExitFailed, "", "%s", strings.ToValidUTF8(err.Error(), "?"))
}

func (h *peerHandler) authorize(ctx context.Context) error {
	if err := h.RequireVoter(ctx); err != nil {
		return err
	}
	if h.Local == nil {
		return connect.NewError(connect.CodeUnimplemented, "the node does not store its data on a disk")
	}
	return nil
}

// SyncDirectories implements DirectorySnapshotPeerService.
func (h *peerHandler) SyncDirectories(ctx context.Context, req *skeinv1.SyncDirectoriesRequest) (*skeinv1.SyncDirectoriesResponse, error) {
	if err := h.authorize(ctx); err != nil {
		return nil, err
	}
	res, err := h.Local.Sync(ctx, req)
	return res, forCaller(err)
}

// TakeDirectorySnapshot implements DirectorySnapshotPeerService.
func (h *peerHandler) TakeDirectorySnapshot(ctx context.Context, caller skeinv1connect.DirectorySnapshotPeerServiceTakeDirectorySnapshotServerStream) error {
	if err := h.authorize(ctx); err != nil {
		return err
	}
	first, err := caller.Receive()
	if err != nil {
		return err
	}

	await := func(ctx context.Context, step skeinv1.CaptureStep) error {
		if err := caller.Send(&skeinv1.TakeDirectorySnapshotResponse{Step: step}); err != nil {
			return err
		}

		received := make(chan error, 1)
		go func() { // ends with the call at the latest
			_, err := caller.Receive()
			received <- err
		}()
		select {
		case err := <-received:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	taken, err := h.Local.Take(ctx, first.GetStart(), await)
	if err != nil {
		return forCaller(err)
	}
	return caller.Send(&skeinv1.TakeDirectorySnapshotResponse{Taken: &skeinv1.TakenDirectories{Directories: taken.GetDirectories()}})
}

// PlanDirectoryRevert implements DirectorySnapshotPeerService.
func (h *peerHandler) PlanDirectoryRevert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PlanDirectoryRevertResponse, error) {
	if err := h.authorize(ctx); err != nil {
		return nil, err
	}
	res, err := h.Local.PlanRevert(ctx, req)
	return res, forCaller(err)
}

// PrepareDirectoryRevert implements DirectorySnapshotPeerService.
func (h *peerHandler) PrepareDirectoryRevert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PrepareDirectoryRevertResponse, error) {
	if err := h.authorize(ctx); err != nil {
		return nil, err
	}
	res, err := h.Local.PrepareRevert(ctx, req)
	return res, forCaller(err)
}

// RevertDirectories implements DirectorySnapshotPeerService.
func (h *peerHandler) RevertDirectories(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.RevertDirectoriesResponse, error) {
	if err := h.authorize(ctx); err != nil {
		return nil, err
	}
	return &skeinv1.RevertDirectoriesResponse{}, forCaller(h.Local.Revert(ctx, req))
}

// ListDirectorySnapshot implements DirectorySnapshotPeerService.
func (h *peerHandler) ListDirectorySnapshot(ctx context.Context, path *skeinv1.DirectorySnapshotPath) (*skeinv1.SnapshotListing, error) {
	if err := h.authorize(ctx); err != nil {
		return nil, err
	}
	res, err := h.Local.List(ctx, path)
	return res, forCaller(err)
}

// ReadDirectorySnapshot implements DirectorySnapshotPeerService.
func (h *peerHandler) ReadDirectorySnapshot(
	ctx context.Context, path *skeinv1.DirectorySnapshotPath, caller skeinv1connect.DirectorySnapshotPeerServiceReadDirectorySnapshotServerStream,
) error {
	if err := h.authorize(ctx); err != nil {
		return err
	}

	archive := bufio.NewWriterSize(chunkWriter(caller.Send), chunkSize)
	notices, err := h.Local.Read(ctx, path, archive)
	if err != nil {
		return forCaller(err)
	}
	if err := archive.Flush(); err != nil {
		return err
	}
	return caller.Send(&skeinv1.ReadLocalSnapshotResponse{Done: true, Notices: notices})
}

// A chunkWriter sends data as messages.
type chunkWriter func(*skeinv1.ReadLocalSnapshotResponse) error

func (send chunkWriter) Write(data []byte) (written int, _ error) {
	for chunk := range slices.Chunk(data, chunkSize) {
		if err := send(&skeinv1.ReadLocalSnapshotResponse{Chunk: chunk}); err != nil {
			return written, err
		}
		written += len(chunk)
	}
	return written, nil
}
