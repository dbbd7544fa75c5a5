// Package peer serves the calls that nodes make to each other, and the calls of joining nodes.
package peer

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/kube/accounts"
	"github.com/skein-dev/skein/agent/api/streaming"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type (
	streamServer = streaming.Server
	imageServer  = images.Server
)

// Server serves other nodes.
type Server struct {
	*backend.Server
	*streamServer
	*imageServer
	Accounts  *accounts.Tokens
	late      lateQueue
	joins     *joinPacer
	summaries nodeSummaries
}

// New returns a Server that delegates container requests to c and image requests to i.
func New(b *backend.Server, c *streaming.Server, i *images.Server) *Server {
	return &Server{Server: b, streamServer: c, imageServer: i, Accounts: accounts.New(b), joins: newJoinPacer()}
}

type (
	// peerHandler implements PeerService.
	peerHandler struct {
		*Server
		skeinv1connect.UnimplementedPeerServiceHandler
	}
	// ExplainPeerHandler serves this node's Pod records to other agents.
	ExplainPeerHandler struct {
		*Server
		skeinv1connect.UnimplementedExplainPeerServiceHandler
	}
	// JoinHandler serves nodes that have not joined yet.
	JoinHandler struct {
		*Server
		skeinv1connect.UnimplementedJoinServiceHandler
	}
)

// RegisterNodes registers the services for other agents.
func (s *Server) RegisterNodes(server *connect.Server) {
	skeinv1connect.RegisterPeerServiceHandler(server, &peerHandler{Server: s})
	skeinv1connect.RegisterSourceServiceHandler(server, &sourceHandler{Server: s})
	skeinv1connect.RegisterExplainPeerServiceHandler(server, &ExplainPeerHandler{Server: s})
	skeinv1connect.RegisterRouterPeerServiceHandler(server, &routerHandler{Server: s})
}

// RegisterJoin registers the service for joining nodes.
func (s *Server) RegisterJoin(server *connect.Server) {
	skeinv1connect.RegisterJoinServiceHandler(server, &JoinHandler{Server: s})
}

// PodExec runs a command in a container on this node.
func (p *peerHandler) PodExec(ctx context.Context, stream skeinv1connect.PeerServicePodExecServerStream) error {
	return p.Server.PodExec(ctx, stream)
}

// PodLogs streams the output of a Pod on this node.
func (p *peerHandler) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, stream skeinv1connect.PeerServicePodLogsServerStream) error {
	return p.Server.PodLogs(ctx, req, stream)
}

// PeerImport stores an image archive on this node.
func (p *peerHandler) PeerImport(ctx context.Context, stream skeinv1connect.PeerServicePeerImportServerStream) (*skeinv1.ImportImageResponse, error) {
	return p.Server.PeerImport(ctx, stream)
}

// NameImage records the digest to which a node resolved a reference.
func (p *peerHandler) NameImage(ctx context.Context, req *skeinv1.NameImageRequest) (*skeinv1.NameImageResponse, error) {
	return p.Server.NameImage(ctx, req)
}

// Blob streams an image blob.
func (p *peerHandler) Blob(ctx context.Context, req *skeinv1.BlobRequest, stream skeinv1connect.PeerServiceBlobServerStream) error {
	return p.Server.Blob(ctx, req, stream)
}

// FindBlob locates a blob.
func (p *peerHandler) FindBlob(ctx context.Context, req *skeinv1.FindBlobRequest) (*skeinv1.FindBlobResponse, error) {
	return p.Server.FindBlob(ctx, req)
}
