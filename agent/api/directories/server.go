// Package directories connects the leader with the nodes that store the snapshots of host paths and
// directory volumes.
package directories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	chunkSize  = 256 << 10
	maxMessage = 16 * chunkSize
)

// Server serves DirectorySnapshotPeerService, and implements directories.API.
type Server struct {
	*backend.Server

	// These fields must be set before the first request.
	Local directories.Node // stays nil on a host that stores no snapshots
	// Controller returns the leader's controller, or consensus.ErrNotLeader.
	Controller func() (*directories.Controller, error)
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// Supported implements directories.API.
func (s *Server) Supported() bool { return s.Local != nil }

// StopPod implements directories.API.
func (s *Server) StopPod(ctx context.Context, key state.Key) error {
	_, err := s.Store.Change(ctx, store.Cluster("skein volume revert"), store.Options{}, store.Change{Key: key, Delete: &store.DeleteOptions{}})
	return err
}

// Node implements directories.API. The caller must have authorized the request.
func (s *Server) Node(name string) directories.Node {
	if name == s.Cfg.Name {
		return s.Local
	}
	transport := connecthttp.NewTransport(&http.Client{Transport: s.Cfg.Peers.Transport()}, "http://"+name, connecthttp.WithReadMaxBytes(maxMessage))
	return remoteNode{name: name, client: skeinv1connect.NewDirectorySnapshotPeerServiceClient(connect.NewClient(transport))}
}

type remoteNode struct {
	name   string
	client skeinv1connect.DirectorySnapshotPeerServiceClient
}

// explain returns the error of a call as the node's own methods would. err may be nil.
func (n remoteNode) explain(ctx context.Context, err error) error {
	failure, fromNode := errors.AsType[*connect.Error](err)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !fromNode || backend.IsUnreachable(err):
		return fmt.Errorf("node %s %w", n.name, directories.ErrUnreachable)
	case failure.Code() == connect.CodeNotFound:
		return notFoundError(failure.Message())
	}
	return errors.New(failure.Message())
}

func (n remoteNode) Sync(ctx context.Context, req *skeinv1.SyncDirectoriesRequest) (*skeinv1.SyncDirectoriesResponse, error) {
	res, err := n.client.SyncDirectories(ctx, req)
	return res, n.explain(ctx, err)
}

func (n remoteNode) Take(
	ctx context.Context, start *skeinv1.DirectorySnapshotStart, await func(context.Context, skeinv1.CaptureStep) error,
) (*skeinv1.TakenDirectories, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := n.client.TakeDirectorySnapshot(ctx)
	if err != nil {
		return nil, n.explain(ctx, err)
	}
	defer func() { _ = stream.Close() }() // the result is already decided

	for req := (&skeinv1.TakeDirectorySnapshotRequest{Start: start}); ; req = new(skeinv1.TakeDirectorySnapshotRequest) {
		_ = stream.Send(req) // Receive returns the cause of a failure
		res, err := stream.Receive()
		if err != nil {
			return nil, n.explain(ctx, err)
		}
		if res.GetTaken() != nil {
			return res.GetTaken(), nil
		}

		if !start.GetJoint() {
			return nil, fmt.Errorf("node %s has reported an unexpected step", n.name)
		}
		if err := await(ctx, res.GetStep()); err != nil {
			return nil, err
		}
	}
}

func (n remoteNode) PlanRevert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PlanDirectoryRevertResponse, error) {
	res, err := n.client.PlanDirectoryRevert(ctx, req)
	return res, n.explain(ctx, err)
}

func (n remoteNode) PrepareRevert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PrepareDirectoryRevertResponse, error) {
	res, err := n.client.PrepareDirectoryRevert(ctx, req)
	return res, n.explain(ctx, err)
}

func (n remoteNode) Revert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) error {
	_, err := n.client.RevertDirectories(ctx, req)
	return n.explain(ctx, err)
}

func (n remoteNode) List(ctx context.Context, path *skeinv1.DirectorySnapshotPath) (*skeinv1.SnapshotListing, error) {
	res, err := n.client.ListDirectorySnapshot(ctx, path)
	return res, n.explain(ctx, err)
}

func (n remoteNode) Read(ctx context.Context, path *skeinv1.DirectorySnapshotPath, archive io.Writer) (notices []string, _ error) {
	stream, err := n.client.ReadDirectorySnapshot(ctx, path)
	if err != nil {
		return nil, n.explain(ctx, err)
	}
	defer func() { _ = stream.Close() }() // the result is already decided

	for {
		res, err := stream.Receive()
		if err != nil {
			return nil, n.explain(ctx, err)
		}
		if res.GetDone() {
			return res.GetNotices(), nil
		}
		if _, err := archive.Write(res.GetChunk()); err != nil {
			return nil, err
		}
	}
}
