// Package pathmoves serves the requests that move the host paths of a project in place into mirrored
// volumes, and back. agent/leader/pathmoves runs the moves. See agent/object/placement/DESIGN.md.
package pathmoves

import (
	"context"
	"errors"
	"io"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/internal/keylock"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/volume/hostmove"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Volumes creates and reads the volumes of claims. volumes.Server implements it.
type Volumes interface {
	FillClaim(context.Context, volumes.Filling) (notices []string, err error)
	WriteArchive(context.Context, *skeinv1.SaveVolumeRequest, io.Writer) (*skeinv1.SavedVolume, error)
	UsedBytes(context.Context, *corev1.PersistentVolume) (int64, error)
}

// Server serves PathMoveService and PathMovePeerService.
type Server struct {
	*backend.Server
	Volumes Volumes

	// These fields must be set before the first request.
	Local    func() *state.Store     // returns the node's own copy of the cluster's state
	Disk     hostmove.Volumes        // nil if the node's volumes have no files
	DataDir  string                  // the agent's directory
	Vanished func(dir string) string // returns a path in dir that has lost its files, or ""
	// Activity returns what the leader's controller is doing for the move in a namespace.
	Activity func(namespace string) (pathmoves.Activity, bool)

	paths keylock.Set // this node's paths on which a step is running
}

// New returns a Server.
func New(b *backend.Server, v Volumes) *Server { return &Server{Server: b, Volumes: v} }

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterPathMoveServiceHandler(server, &handler{Server: s})
}

// RegisterPeer registers the service for other agents.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterPathMovePeerServiceHandler(server, &peerHandler{Server: s})
}

// A host has the files of a placement. See PathMovePeerService.
type host interface {
	inspect(context.Context, *skeinv1.InspectPathRequest) (*skeinv1.InspectPathResponse, error)
	copyPath(ctx context.Context, req *skeinv1.CopyPathRequest, progress func(pathmoves.Progress)) (*skeinv1.FilledVolume, error)
	stage(ctx context.Context, step *skeinv1.PathStep, archive io.Reader) error
	settle(context.Context, *skeinv1.PathStep) (notes []string, err error)
}

const (
	chunkSize  = 256 << 10
	maxMessage = 8 * chunkSize // also holds an upload
)

func (s *Server) host(node string) host {
	if node == s.Cfg.Name {
		return localHost{s}
	}
	transport := connecthttp.NewTransport(&http.Client{Transport: s.Cfg.Peers.Transport()}, "http://"+node, connecthttp.WithReadMaxBytes(maxMessage))
	return remoteHost{s, node, skeinv1connect.NewPathMovePeerServiceClient(connect.NewClient(transport))}
}

type remoteHost struct {
	server *Server
	node   string
	client skeinv1connect.PathMovePeerServiceClient
}

func (h remoteHost) inspect(ctx context.Context, req *skeinv1.InspectPathRequest) (*skeinv1.InspectPathResponse, error) {
	resp, err := h.client.InspectPath(ctx, req)
	if err != nil {
		return nil, h.server.Unreachable(h.node, err)
	}
	return resp, nil
}

func (h remoteHost) copyPath(ctx context.Context, req *skeinv1.CopyPathRequest, progress func(pathmoves.Progress)) (*skeinv1.FilledVolume, error) {
	stream, err := h.client.CopyPath(ctx, req)
	if err != nil {
		return nil, h.server.Unreachable(h.node, err)
	}
	defer func() { _ = stream.Close() }() // the result is already decided

	for {
		msg, err := stream.Receive()
		if err != nil {
			return nil, h.server.Unreachable(h.node, err)
		}
		if msg.GetFilled() != nil {
			return msg.GetFilled(), nil
		}
		progress(pathmoves.Progress{Read: msg.GetBytesRead(), Total: msg.GetBytesTotal(), CaughtUp: msg.GetCaughtUp()})
	}
}

func (h remoteHost) stage(ctx context.Context, step *skeinv1.PathStep, archive io.Reader) error {
	ctx, cancel := context.WithCancel(ctx) // aborts the node's side after a read error
	defer cancel()
	stream, err := h.client.StagePath(ctx)
	if err != nil {
		return h.server.Unreachable(h.node, err)
	}

	chunk := make([]byte, chunkSize)
	msg := &skeinv1.StagePathRequest{Step: step}
	for stream.Send(msg) == nil { // the response has the cause of a failure
		n, err := archive.Read(chunk)
		if errors.Is(err, io.EOF) && n == 0 {
			break
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		msg = &skeinv1.StagePathRequest{Chunk: chunk[:n]}
	}

	if _, err := stream.CloseAndReceive(); err != nil {
		return h.server.Unreachable(h.node, err)
	}
	return nil
}

func (h remoteHost) settle(ctx context.Context, step *skeinv1.PathStep) ([]string, error) {
	resp, err := h.client.SettlePath(ctx, step)
	if err != nil {
		return nil, h.server.Unreachable(h.node, err)
	}
	return resp.GetNotes(), nil
}

type peerHandler struct {
	*Server
	skeinv1connect.UnimplementedPathMovePeerServiceHandler
}

func (p *peerHandler) InspectPath(ctx context.Context, req *skeinv1.InspectPathRequest) (*skeinv1.InspectPathResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return localHost{p.Server}.inspect(ctx, req)
}

func (p *peerHandler) CopyPath(ctx context.Context, req *skeinv1.CopyPathRequest, stream skeinv1connect.PathMovePeerServiceCopyPathServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}

	filled, err := localHost{p.Server}.copyPath(ctx, req, func(progress pathmoves.Progress) {
		_ = stream.Send(&skeinv1.CopyPathResponse{BytesRead: progress.Read, BytesTotal: progress.Total, CaughtUp: progress.CaughtUp}) // a failure also ends ctx
	})
	if err != nil {
		return err
	}
	return stream.Send(&skeinv1.CopyPathResponse{Filled: filled})
}

func (p *peerHandler) StagePath(ctx context.Context, stream skeinv1connect.PathMovePeerServiceStagePathServerStream) (*skeinv1.SettlePathResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, err
	}

	archive := &chunkReader{receive: stream.Receive, pending: first.GetChunk()}
	return &skeinv1.SettlePathResponse{}, localHost{p.Server}.stage(ctx, first.GetStep(), archive)
}

func (p *peerHandler) SettlePath(ctx context.Context, step *skeinv1.PathStep) (*skeinv1.SettlePathResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	notes, err := localHost{p.Server}.settle(ctx, step)
	return &skeinv1.SettlePathResponse{Notes: notes}, err
}

// A chunkReader reads the chunks of a stream.
type chunkReader struct {
	receive func() (*skeinv1.StagePathRequest, error)
	pending []byte
}

func (r *chunkReader) Read(b []byte) (int, error) {
	for len(r.pending) == 0 {
		msg, err := r.receive()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF // readers need it unwrapped
		}
		if err != nil {
			return 0, err
		}
		r.pending = msg.GetChunk()
	}

	n := copy(b, r.pending)
	r.pending = r.pending[n:]
	return n, nil
}

// refuse returns the error for a request that has changed nothing. hint may be empty.
func refuse(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format+"; nothing was changed", args...)
}
