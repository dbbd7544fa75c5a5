// Package peer is what nodes ask of each other, and what a machine asks that wants to be one.
package peer

import (
	"context"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/streaming"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type (
	streamServer = streaming.Server
	imageServer  = images.Server
)

// A Server answers other nodes.
type Server struct {
	*backend.Server
	*streamServer
	*imageServer
	followers atomic.Int64  // streams of nodes that are open
	joining   chan struct{} // holds one element while a join is committed
}

// New returns a Server. What is asked of containers and images goes to c and i.
func New(b *backend.Server, c *streaming.Server, i *images.Server) *Server {
	return &Server{Server: b, streamServer: c, imageServer: i, joining: make(chan struct{}, 1)}
}

type (
	// peerHandler answers other agents.
	peerHandler struct {
		*Server
		skeinv1connect.UnimplementedPeerServiceHandler
	}
	// ExplainPeerHandler tells other agents what is written down here.
	ExplainPeerHandler struct {
		*Server
		skeinv1connect.UnimplementedExplainPeerServiceHandler
	}
	// JoinHandler answers machines that are no nodes yet.
	JoinHandler struct {
		*Server
		skeinv1connect.UnimplementedJoinServiceHandler
	}
)

// RegisterNodes has server answer other agents.
func (s *Server) RegisterNodes(server *connect.Server) {
	skeinv1connect.RegisterPeerServiceHandler(server, &peerHandler{Server: s})
	skeinv1connect.RegisterSourceServiceHandler(server, &sourceHandler{Server: s})
	skeinv1connect.RegisterExplainPeerServiceHandler(server, &ExplainPeerHandler{Server: s})
}

// RegisterJoin has server answer machines that want to join.
func (s *Server) RegisterJoin(server *connect.Server) {
	skeinv1connect.RegisterJoinServiceHandler(server, &JoinHandler{Server: s})
}

// PodExec runs a program in a container of this node.
func (p *peerHandler) PodExec(ctx context.Context, stream skeinv1connect.PeerServicePodExecServerStream) error {
	return p.Server.PodExec(ctx, stream)
}

// PodLogs reads the output of a Pod of this node.
func (p *peerHandler) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, stream skeinv1connect.PeerServicePodLogsServerStream) error {
	return p.Server.PodLogs(ctx, req, stream)
}

// PeerImport keeps an archive here.
func (p *peerHandler) PeerImport(ctx context.Context, stream skeinv1connect.PeerServicePeerImportServerStream) (*skeinv1.ImportImageResponse, error) {
	return p.Server.PeerImport(ctx, stream)
}

// NameImage keeps what a node has learned of a reference.
func (p *peerHandler) NameImage(ctx context.Context, req *skeinv1.NameImageRequest) (*skeinv1.NameImageResponse, error) {
	return p.Server.NameImage(ctx, req)
}

// Blob serves a piece of an image.
func (p *peerHandler) Blob(ctx context.Context, req *skeinv1.BlobRequest, stream skeinv1connect.PeerServiceBlobServerStream) error {
	return p.Server.Blob(ctx, req, stream)
}

// FindBlob tells where a blob is.
func (p *peerHandler) FindBlob(ctx context.Context, req *skeinv1.FindBlobRequest) (*skeinv1.FindBlobResponse, error) {
	return p.Server.FindBlob(ctx, req)
}
